#!/bin/bash
# Machines n1, n2, ... (10.0.0.N) that run containerd, and a kubelet or Docker. Run as root.
# They are namespaces over one Debian root, on a bridge (10.0.0.254) that has no way out.
#
#   nodes.sh boot N           start a node, with its earlier disk if it has one
#   nodes.sh on N COMMAND...  run a program on a node
#   nodes.sh cut N            kill a node at once
#   nodes.sh down             end everything, and delete the nodes' disks
#
# $STATE is a folder for this group of nodes, inside the one that supplies.py fills. On every node,
# that outer folder's programs and images are in /supplies, and $STATE/shared is /shared.
# Logs are in $STATE/nN/var/log.
set -euo pipefail
self=$(realpath "$0")
network=${self%/*/*}/support/network.sh
STATE=$(realpath -m "${STATE:?names a folder, such as .build/nodes/chart}")
export STATE
NODE_ENV=(PATH=/opt/kube:/supplies/tools/bin:/usr/local/bin:/usr/sbin:/usr/bin HOME=/root KUBECONFIG=/etc/kubernetes/admin.conf
    AWS_ACCESS_KEY_ID=example AWS_SECRET_ACCESS_KEY=only-an-example AWS_EC2_METADATA_DISABLED=true)

fail() { echo "nodes.sh: $*" >&2; exit 1; }
await() { for _ in $(seq 300); do "$@" > /dev/null 2>&1 && return; sleep 0.5; done; fail "gave up on: $*"; }

# The control groups lie below the caller's, so the caller's limits still hold. $STATE/groups lists them.
make_groups() {
    local kind path
    while IFS=: read -r _ kind path; do
        kind=${kind#name=}
        path=/sys/fs/cgroup/${kind:-unified}${path%/}/corum-nodes-$(cksum <<< "$STATE" | cut -d' ' -f1)
        make_group "$path"
        echo "$path"
    done < /proc/self/cgroup > "$STATE/groups"
    echo 6G > "$(group memory)/memory.limit_in_bytes"
    echo 4096 > "$(group cpu)/cpu.shares" # as much as four processes, or kubeadm times out on a busy machine
}
make_group() {
    [ ! -d "$1" ] || return 0
    mkdir -p "$1"
    for file in cpuset.cpus cpuset.mems; do [ ! -e "$1/$file" ] || cat "$1/../$file" > "$1/$file"; done
}
group() { grep "^/sys/fs/cgroup/$1/" "$STATE/groups"; }
join_groups() { while read -r path; do make_group "$path/$1"; echo 0 > "$path/$1/cgroup.procs"; done < "$STATE/groups"; }
end_groups() {
    [ -d "$(group unified)/$1" ] || return 0
    echo 1 > "$(group unified)/$1/cgroup.kill"
    await grep -q 'populated 0' "$(group unified)/$1/cgroup.events"
    while read -r path; do await find "$path/$1" -depth -type d -delete; done < "$STATE/groups"
}

net() { nsenter --net --target "$(cat "$STATE/net.pid")" "$@"; }
on() (
    [ -s "$STATE/n$1/pid" ] || fail "n$1 does not run"
    join_groups "n$1/system"
    exec nsenter --target "$(cat "$STATE/n$1/pid")" --net --mount --pid --uts --ipc --cgroup env -i "${NODE_ENV[@]}" "${@:2}"
)

boot() {
    [ ! -e "$STATE/n$1/pid" ] || fail "n$1 runs already"
    mkdir -p "$STATE/n$1"/{disk,work,root,var/{log,lib,tmp}} "$STATE/shared"
    [ -e "$STATE/net.pid" ] || (make_groups; join_groups bridge; "$network" start "$STATE/net.pid")
    (join_groups "n$1"; exec setsid unshare --net "$self" _wire "$1") < /dev/null >> "$STATE/n$1/var/log/boot" 2>&1 &
    await on "$1" test -S /run/containerd/containerd.sock
}

_wire() { # Node N's pods have the addresses 10.244.N.*.
    net "$network" plug "$1" /proc/$$/ns/net
    net ip route replace "10.244.$1.0/24" via "10.0.0.$1"
    ip route add default via 10.0.0.254 # kubeadm wants one; it ends there
    for n in $(seq 9); do [ "$n" = "$1" ] || ip route add "10.244.$n.0/24" via "10.0.0.$n"; done
    echo 1 > /proc/sys/net/ipv4/ip_forward
    exec unshare --mount --uts --ipc --cgroup --pid --fork "$self" _init "$1"
}

_init() {
    local pid path kind
    read -r pid _ < /proc/self/stat # as this machine counts
    join_groups "n$1/system"
    cd "$STATE/n$1"
    exec 3> pid
    mount -t overlay overlay -o "lowerdir=$STATE/../trixie,upperdir=disk,workdir=work" root
    cd root
    mkdir -p shared supplies
    mount --bind ../var var # containerd's overlays cannot lie on an overlay
    ln -sfn /run var/run
    mount --bind "$STATE/shared" shared
    mount --bind -o ro "$STATE/../supplies" supplies
    mount -t tmpfs -o mode=755 tmpfs run

    # Of the shared kernel, a node can write only its own network's settings and its own control groups.
    mount -t proc proc proc
    mount --bind proc/sys/net proc/sys/net; mount --rbind proc/sys proc/sys; mount -o remount,bind,ro proc/sys
    for path in vm/{overcommit_memory,panic_on_oom} kernel/{panic,panic_on_oops,keys/root_max{keys,bytes}}; do
        cat "proc/sys/$path" > "run/${path##*/}" # the kubelet insists on setting these, so it gets plain files
        mount --bind "run/${path##*/}" "proc/sys/$path"
    done
    mount -t sysfs -o ro sysfs sys
    mount -t tmpfs -o mode=755 tmpfs sys/fs/cgroup
    while read -r path; do
        kind=$(cut -d/ -f5 <<< "$path")
        mkdir "sys/fs/cgroup/$kind"; mount --bind "$path/n$1" "sys/fs/cgroup/$kind"
    done < "$STATE/groups"
    mount -t tmpfs -o mode=755 tmpfs dev
    for device in null:1:3 zero:1:5 full:1:7 random:1:8 urandom:1:9 tty:5:0; do IFS=: read -r name a b <<< "$device"; mknod -m 666 "dev/$name" c "$a" "$b"; done
    mkdir dev/{pts,shm}; mount -t devpts -o newinstance,ptmxmode=666,gid=5 devpts dev/pts
    ln -s pts/ptmx dev/ptmx; ln -s /proc/self/fd dev/fd; ln -s null dev/kmsg

    hostname "n$1"
    configure "$1"
    pivot_root . mnt; cd /; hash -r; umount -l /mnt; mount --make-rshared /
    echo "$pid" >&3
    exec env -i "${NODE_ENV[@]}" setpriv --bounding-set=-sys_time,-sys_module,-sys_rawio,-syslog,-wake_alarm \
        tini -- bash -c "$(declare -f services); services" 3>&-
}

configure() { # in the node's root
    mkdir -p etc/{containerd,cni/net.d,kubernetes/manifests}
    printf '127.0.0.1 localhost\n10.0.0.%s n%s\n' "$1" "$1" > etc/hosts
    printf '%032d\n' "$1" > etc/machine-id
    cat > etc/containerd/config.toml <<END
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:3.10.1"
restrict_oom_score_adj = true # no pod is spared at the cost of this machine's other processes
disable_apparmor = true
cni = {bin_dir = "/usr/lib/cni", conf_dir = "/etc/cni/net.d"}
END
    cat > etc/cni/net.d/pods.conflist <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [
  {"type": "ptp", "ipam": {"type": "host-local", "subnet": "10.244.$1.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}]}
END
}

services() { # In place of systemd: each program runs once its file exists, and again when it ends.
    keep() {
        while :; do
            [ ! -e "$1" ] || { "${@:2}" >> "/var/log/$2" 2>&1 & echo $! > "/run/$2.pid"; wait; }
            sleep 1
        done
    }
    keep /etc/containerd/config.toml containerd &
    keep /var/lib/kubelet/config.yaml kubelet --config=/var/lib/kubelet/config.yaml \
        --kubeconfig=/etc/kubernetes/kubelet.conf --bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf &
    # Not as a pod, which would be privileged and get a writable /proc/sys.
    keep /etc/kubernetes/proxy.conf kube-proxy --kubeconfig=/etc/kubernetes/proxy.conf --cluster-cidr=10.244.0.0/16 \
        --conntrack-max-per-core=0 --oom-score-adj=0 &
    keep /run/docker.wanted dockerd --containerd=/run/containerd/containerd.sock &
    wait
}

power_off() { net "$network" unplug "$1"; end_groups "n$1"; rm "$STATE/n$1/pid"; }
down() {
    [ ! -e "$STATE/groups" ] || end_groups ""
    rm -rf "$STATE"/{groups,net.pid,shared,n[1-9]}
}

case ${1:-} in
boot | on | down | _wire | _init) "$@" ;;
cut) power_off "$2" ;;
*) sed -n '2,12s/^# \?//p' "$self"; exit 2 ;;
esac
