# shellcheck shell=bash
# shellcheck disable=SC2154 # images.sh and the script set $images and $machines
# Debian machines that systemd boots, each with an address of its own on one switch. Scripts source this after images.sh,
# in a network, mount and pid namespace of their own. The machines' roots are in $machines.

declare -A supervisor_of

# prepare_image SUITE PACKAGE ..: prints a root with systemd, whose apt can install these packages without a network.
prepare_image() {
    local image
    image="$images/$1-booted-$(cksum <<<"${*:2}" | cut -d ' ' -f 1)"
    if [ ! -e "$image" ]; then
        debian "$1" >&2
        rm -rf "$image.new"
        cp -a "$images/$1" "$image.new"
        echo 'APT::Get::Assume-Yes "true"; Binary::apt::APT::Keep-Downloaded-Packages "true";' >"$image.new/etc/apt/apt.conf.d/99trial"
        systemd-nspawn --quiet --directory "$image.new" --register=no --keep-unit --pipe --setenv DEBIAN_FRONTEND=noninteractive \
            sh -c "apt-get update && apt-get install --no-install-recommends systemd-sysv iproute2 openssl procps &&
                apt-get install --download-only ${*:2}" >"$image.log" 2>&1 || { cat "$image.log" >&2 && return 1; }
        mv "$image.new" "$image"
    fi
    echo "$image"
}

# make_network HOST ..: the first one has the address 10.97.0.1.
make_network() {
    local host number=0 names=()
    mount -t tmpfs none /run
    ip link set lo up
    ip link add switch up address 02:00:00:00:00:fe type bridge
    for host in "$@"; do
        names+=("10.97.0.$((++number)) $host")
        ip netns add "$host"
        ip link add "cable-$host" up master switch type veth peer name eth0 netns "$host"
        printf '%s\n' "link set lo up" "addr add 10.97.0.$number/24 dev eth0" "link set eth0 up" | ip -netns "$host" -batch -
    done
    printf '%s\n' "127.0.0.1 localhost" "${names[@]}" >"$machines/hosts"
}

# install_machine IMAGE HOST
install_machine() {
    rm -rf "${machines:?}/$2"
    cp -a "$1" "$machines/$2"
    echo "$2" >"$machines/$2/etc/hostname"
    # Debian's installer gives a machine's own name this address.
    sed "s/^\S* $2\$/127.0.1.1 $2/" "$machines/hosts" >"$machines/$2/etc/hosts"
}

# Without systemd on this machine, nspawn leaves a machine in the caller's control group. Two systemds must not share one.
control_groups() {
    awk -v name="redis-raft-$(basename "$machines")-$1" '$3 == "cgroup2" || $4 ~ /name=systemd/ { print $2 "/" name }' /proc/mounts
}

boot() {
    local group
    (
        for group in $(control_groups "$1"); do mkdir -p "$group" && echo 0 >"$group/cgroup.procs"; done
        exec systemd-nspawn --quiet --directory "$machines/$1" --network-namespace-path "/run/netns/$1" --register=no \
            --keep-unit --resolv-conf=off --link-journal=no --console=read-only --boot
    ) >"$machines/$1.log" 2>&1 </dev/null &
    supervisor_of[$1]=$!
}

init_of() {
    pgrep --parent "${supervisor_of[$1]}" --exact systemd
}

# on HOST LINE: as root, in its home directory.
on() {
    nsenter --target "$(init_of "$1")" --mount --uts --ipc --net --pid --root \
        env -i PATH=/usr/sbin:/usr/bin DEBIAN_FRONTEND=noninteractive bash -eo pipefail -c "cd ~root; $2"
}

has_booted() {
    [[ $(on "$1" 'systemctl is-system-running' 2>&1) =~ ^(running|degraded)$ ]]
}

# halt SIGNAL HOST ..: RTMIN+4 powers off in order, and KILL as a power failure does, except that the page cache survives.
halt() {
    local host
    for host in "${@:2}"; do kill -s "$1" "$(init_of "$host")"; done
    for host in "${@:2}"; do wait "${supervisor_of[$host]}" || true; done
}

# reboot_in_order HOST ..: all shut down at once, and each boots again when it is off.
reboot_in_order() {
    local host left=" $* "
    for host in "$@"; do kill -s RTMIN+4 "$(init_of "$host")"; done
    while [ "$left" != " " ]; do
        for host in $left; do
            kill -0 "${supervisor_of[$host]}" 2>/dev/null || { boot "$host" && left="${left/ $host / }"; }
        done
        sleep 0.2
    done
}

remove_control_groups() {
    local host group
    for host in "$@"; do
        for group in $(control_groups "$host"); do [ ! -d "$group" ] || find "$group" -depth -type d -delete; done
    done
}
