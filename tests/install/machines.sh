#!/bin/bash
# Debian 12 machines m1, m2, ... (10.0.0.N), each with systemd as pid 1 and sshd.
# They are namespaces over one debootstrap root, on a bridge (10.0.0.254) that has no way out. Run as root.
#
#   machines.sh base          build the root, once (needs debootstrap and a Debian mirror)
#   machines.sh up N...       boot; `reboot` inside a machine works
#   machines.sh on N COMMAND  run a shell command as root, by ssh
#   machines.sh cut N...      kill a machine at once
#   machines.sh wipe N...     the same, and empty its disk
#   machines.sh down          end everything
#
# All files are in $STATE (default: ./machines). $STATE/shared is /shared on every machine.
set -eu
self=$(realpath "$0")
network=${self%/*/*}/support/network.sh
export STATE=$(realpath -m "${STATE:-machines}")
group=$(findmnt -n -t cgroup2 -o TARGET | head -1)$(sed -n 's/^0:://p' /proc/self/cgroup)/corum-machines-$(cksum <<< "$STATE" | cut -d' ' -f1)
within_a_minute() { for _ in $(seq 600); do "$@" && return; sleep 0.1; done; echo "never true: $*"; return 1; }
net() { nsenter --net --target "$(cat "$STATE/net.pid")" "$@"; }

on() {
    net ssh -F none -i "$STATE/key" -o IdentitiesOnly=yes -o IdentityAgent=none -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null \
        -o LogLevel=error -o ConnectTimeout=5 "root@10.0.0.$1" "${@:2}"
}

base() {
    local root=$STATE/base
    mkdir -p "$STATE/shared"
    [ -e "$root/usr/sbin/sshd" ] || unshare --mount --pid --fork --mount-proc debootstrap --variant=minbase \
        --include=systemd,systemd-sysv,dbus,openssh-server,python3,adduser,iproute2,curl,openssl,ca-certificates,logrotate,procps \
        bookworm "$root" ${MIRROR:+"$MIRROR"}
    [ -e "$STATE/key" ] || ssh-keygen -q -t ed25519 -N '' -C test -f "$STATE/key"
    install -D -m 600 "$STATE/key" "$root/root/.ssh/id_ed25519"
    install -m 600 "$STATE/key.pub" "$root/root/.ssh/authorized_keys"
    printf 'StrictHostKeyChecking no\nLogLevel error\n' > "$root/root/.ssh/config"
    # Nothing that would act on the shared kernel or disk, or ask another host.
    for unit in systemd-{sysctl,binfmt,modules-load,remount-fs,random-seed,pstore}.service systemd-journald-audit.socket \
        proc-sys-fs-binfmt_misc.{auto,}mount sys-kernel-{debug,tracing,config}.mount sys-fs-fuse-connections.mount dev-hugepages.mount \
        {fstrim,e2scrub_all,apt-daily,apt-daily-upgrade}.timer e2scrub_reap.service console-getty.service getty.target; do
        ln -sf /dev/null "$root/etc/systemd/system/$unit"
    done
    : > "$root/etc/resolv.conf"; : > "$root/etc/machine-id"; : > "$root/etc/apt/sources.list"; rm -f "$root/var/lib/dbus/machine-id"
    sed -i 's/^hosts:.*/hosts: files/' "$root/etc/nsswitch.conf"
}

up() {
    [ -e "$STATE/net.pid" ] || "$network" start "$STATE/net.pid"
    for n; do
        mkdir -p "$STATE/m$n"/{disk,work,root} "$group/m$n"
        GROUP=$group/m$n setsid "$self" power "$n" < /dev/null >> "$STATE/m$n/log" 2>&1 &
    done
    for n; do for _ in $(seq 60); do on "$n" true < /dev/null 2> /dev/null && continue 2; sleep 1; done; echo "m$n does not boot"; exit 1; done
}

power() { # A reboot ends pid 1 with SIGHUP.
    echo $$ > "$GROUP/cgroup.procs"
    for _ in $(seq 100); do
        net "$network" unplug "$1" 2> /dev/null || true
        unshare --net "$self" wire "$1" || [ $? = 129 ] || break
    done
}

wire() {
    net "$network" plug "$1" /proc/$$/ns/net
    mkdir "$GROUP/$$"
    exec unshare --mount --uts --ipc --pid --fork sh -c 'echo 0 > "$0/cgroup.procs"; exec unshare --cgroup "$@"' "$GROUP/$$" "$self" boot "$1"
}

boot() {
    cd "$STATE/m$1"
    mount -t overlay overlay -o "lowerdir=$STATE/base,upperdir=disk,workdir=work" root
    cd root
    if [ ! -d shared ]; then
        mkdir shared; echo "m$1" > etc/hostname
        { echo 127.0.0.1 localhost; for k in 1 2 3 4 5; do echo "10.0.0.$k m$k"; done; } > etc/hosts
    fi
    mount --bind "$STATE/shared" shared
    mount -t proc proc proc; mount --bind proc/sys proc/sys; mount -o remount,bind,ro proc/sys
    mount -t sysfs -o ro sysfs sys; mount -t cgroup2 cgroup2 sys/fs/cgroup
    mount -t tmpfs -o mode=755 tmpfs dev
    for node in null:1:3 zero:1:5 full:1:7 random:1:8 urandom:1:9 tty:5:0; do IFS=: read -r name a b <<< "$node"; mknod -m 666 "dev/$name" c "$a" "$b"; done
    mkdir dev/pts; mount -t devpts -o newinstance,ptmxmode=666,gid=5 devpts dev/pts; ln -s pts/ptmx dev/ptmx
    pivot_root . mnt; cd /; hash -r; umount -l /mnt; mount --make-rshared /
    exec env -i container=other setpriv --bounding-set=-sys_time,-sys_module,-sys_rawio,-mknod,-syslog,-audit_read,-wake_alarm /lib/systemd/systemd
}

end_group() {
    [ -d "$1" ] || return 0
    echo 1 > "$1/cgroup.kill"
    within_a_minute grep -q 'populated 0' "$1/cgroup.events"
    find "$1" -depth -type d -exec rmdir {} +
}
power_off() { for n; do net "$network" unplug "$n" 2> /dev/null || true; done; for n; do end_group "$group/m$n"; done; }
wipe() { power_off "$@"; for n; do rm -rf "$STATE/m$n"; done; }
down() { end_group "$group"; [ ! -e "$STATE/net.pid" ] || { kill "$(cat "$STATE/net.pid")"; rm "$STATE/net.pid"; }; }

case ${1:-} in
base | up | on | wipe | down | power | wire | boot) "$@" ;;
cut) power_off "${@:2}" ;;
*) sed -n '2,12s/^# \?//p' "$self"; exit 2 ;;
esac
