#!/bin/bash
# The network of all tests with machines. Machine N is a network namespace with the address 10.0.0.N
# on eth0. Its link mN leads to a hub, a namespace with the address 10.0.0.254 and no way out.
#
#   network.sh start PID_FILE          start a process that holds a new namespace with a bridge
#
# The other commands run in the hub's namespace:
#
#   network.sh bridge                  machines reach each other directly, and have no default route
#   network.sh router                  all their packets pass the hub's routing rules
#   network.sh plug N NAMESPACE [MAC]  connect a machine; NAMESPACE is a file such as /proc/PID/ns/net
#   network.sh unplug N                disconnect it, without a last packet
set -euo pipefail
PATH=$PATH:/usr/sbin
HUB=10.0.0.254

start() {
    setsid unshare --net sh -ec '"$0" bridge; echo $$ > "$1"; exec sleep infinity' "$0" "$1" < /dev/null > /dev/null 2>&1 &
    for _ in $(seq 1500); do [ -s "$1" ] && return; sleep 0.1; done
    echo "network.sh: the bridge does not start" >&2; exit 1
}

bridge() {
    ip link set lo up
    ip link add br0 up address 02:00:00:00:00:fe type bridge
    ip address add $HUB/24 dev br0
}

router() { # Nobody reads the device `void`, so a packet for a machine that is off gets no answer at all.
    echo 1 > /proc/sys/net/ipv4/ip_forward
    for devices in all default; do echo 0 > "/proc/sys/net/ipv4/conf/$devices/rp_filter"; done
    ip link set lo up
    ip tuntap add void mode tun
    ip link set void up
    ip address add $HUB/24 dev void
}

plug() {
    local inside=(nsenter --net="$2" ip) address=10.0.0.$1
    ip link add "m$1" up type veth peer name eth0 address "${3:-$(printf '02:00:00:00:00:%02x' "$1")}" netns "$2"
    "${inside[@]}" link set lo up
    "${inside[@]}" link set eth0 up
    if ip link show br0 &> /dev/null; then
        ip link set "m$1" master br0
        "${inside[@]}" address add "$address/24" dev eth0
    else
        "${inside[@]}" address add "$address/32" dev eth0
        "${inside[@]}" route add default via $HUB dev eth0 onlink
        ip route add "$address/32" dev "m$1" src $HUB
    fi
}

unplug() { ip link delete "m$1"; }

case ${1:-} in
start | bridge | router | plug | unplug) "$@" ;;
*) sed -n '2,12s/^# \?//p' "$0"; exit 2 ;;
esac
