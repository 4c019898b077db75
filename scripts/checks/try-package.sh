#!/usr/bin/env bash
# scripts/checks/try-package.sh [PART ..]: installs the files of scripts/build/artefacts.sh outside the checkout, and runs a cluster of
# each through a failover. It needs root. Without a PART, all:
#   bookworm trixie valkey    the .deb in a clean Debian that systemd boots; the last is trixie with Valkey's units
#                             The first two also set up the exporter, with the commands of docs/monitoring.md.
#   upgrades                  the .deb over that of the last release
#   tarball arm64             the second has .deb and tarball, unpacked and under qemu-user
#   image compose             the image as a sandbox, and with the compose file
#                             The first also runs the Podman commands of docs/containers.md.
#   crates git                development builds from the crates, and from the URL of this repository
#   manual                    only unpacks it, and looks for its pages
#   notices                   looks for the notices of third parties in each .deb, each tarball and the image
# ARTEFACTS names another folder than target/release-artefacts. scripts/checks/kubernetes.sh tries chart and manifests.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/../lib/prepare.sh"
. scripts/lib/images.sh

artefacts="$(realpath "${ARTEFACTS:-target/release-artefacts}")"
parts=(manual notices bookworm trixie valkey upgrades tarball image compose arm64 crates git)
[ "$#" -gt 0 ] || set -- "${parts[@]}"
for part in "$@"; do
    [[ " ${parts[*]} " = *" $part "* ]] || { echo "there is no part '$part'; the parts are: ${parts[*]}" >&2 && exit 2; }
done
[ -e "$artefacts/SHA256SUMS" ] || { echo "$artefacts has no artefacts: run scripts/build/artefacts.sh" >&2 && exit 1; }
(cd "$artefacts" && sha256sum --check --quiet SHA256SUMS)
need systemd-nspawn:systemd-container jq:jq dpkg-shlibdeps:dpkg-dev
scratch="$(mktemp -d)" machine="$images/machine"
trap 'rm -rf "$scratch"' EXIT

# isolated COMMAND ..: with all ports to itself. The end of the namespaces ends every process in them.
isolated() {
    unshare --net --mount --pid --fork --kill-child --mount-proc bash -c 'ip link set lo up && "$@"; exit' - "$@"
}

# fail_over DIRECTORY [ARGUMENT ..]: with the sandbox of this directory.
fail_over() {
    [ -x "$1/redis-raft-sandbox" ]
    PATH="$1:$PATH" isolated tests/package/failover.sh "${@:2}"
}

# block PAGE TEXT: prints the only block of commands on that page of the manual that contains the text.
block() {
    awk -v RS= -v text="$2" '/^    / && index($0, text) { print; found++ } END { exit found != 1 }' "docs/$1" ||
        { echo "docs/$1 must have one block with $2" >&2 && return 1; }
}

# as_script FUNCTION: prints a script that runs the function, and ends at the first error.
as_script() {
    cat <<'END'
#!/bin/bash
set -Eeuo pipefail
trap 'echo "failed: $BASH_COMMAND" >&2' ERR
END
    declare -f eventually "$1"
    echo "$1 \"\$@\""
}

eventually() {
    local end=$((SECONDS + 60))
    until "$@" >/dev/null 2>&1; do
        ((SECONDS < end)) || "$@"
        sleep 0.2
    done
}

# new_machine SUITE SERVER: makes $machine a Debian with that server. Its /opt has the package and the files of $work.
new_machine() {
    local clean="$images/$1-$2"
    if [ ! -e "$clean" ]; then
        debian "$1"
        rm -rf "$machine"
        cp -a "$images/$1" "$machine"
        apt_in_machine --no-install-recommends systemd-sysv "$2-server" >"$clean.log" 2>&1
        mv "$machine" "$clean"
    fi
    rm -rf "$machine"
    cp -a "$clean" "$machine"
    cp -r "$work"/. "$artefacts"/redis-raft*_amd64.*deb "$machine/opt/"
}

# apt_in_machine ARGUMENT ..: of `apt-get install`.
apt_in_machine() {
    systemd-nspawn --quiet --directory "$machine" --register=no --keep-unit --pipe --setenv DEBIAN_FRONTEND=noninteractive \
        sh -c "apt-get update && apt-get install -y $*"
}

# Boots $machine without a network, and has it run its /opt/trial.sh.
run_machine() {
    # With a passive console nobody reads what systemd prints, and it blocks once the terminal's buffer is full.
    # SIGTERM only asks the machine to shut down.
    timeout --kill-after 30 900 systemd-nspawn --quiet --directory "$machine" --private-network --register=no --keep-unit \
        --console=read-only --boot systemd.run=/opt/trial.sh >"$images/boot.log" 2>&1 || true
    cat "$machine/opt/trial.log"
    [ "$(tail -1 "$machine/opt/trial.log")" = passed ]
}

# boot SUITE SERVER TRIAL: a new machine runs tests/package/trial.sh.
boot() {
    new_machine "$1" "$2"
    cp tests/package/{trial,failover}.sh "$machine/opt/"
    echo "$2 $3" >"$machine/opt/trial"
    run_machine
}

# Runs in a machine, where /opt/steps has the manual's commands. The node has the package's configuration.
exporter_trial() {
    exec >/opt/trial.log 2>&1
    local steps
    export REDISCLI_AUTH="pa\$s#word" DEBIAN_FRONTEND=noninteractive
    shows() { (exec 3<>/dev/tcp/127.0.0.1/9121 && printf 'GET /metrics HTTP/1.0\r\n\r\n' >&3 && cat <&3) | grep "^$1"; }

    echo 127.0.0.1 localhost >/etc/hosts # as Debian's installer does, but not debootstrap
    apt-get install -y -qq /opt/redis-raft_*.deb >/dev/null
    sed -E "s/THIS_HOST/127.0.0.11/; s/PASSWORD/$REDISCLI_AUTH/; s/HOST_/127.0.0.1/g" /usr/share/redis-raft/raft.conf.example \
        >>/etc/redis/redis.conf
    systemctl restart redis-server
    redis-cli -e RAFT.CLUSTER INIT
    env -u REDISCLI_AUTH redis-cli PING | grep NOAUTH

    steps="$(sed -E "s/\\bPASSWORD\\b/mo\$ni#tor/g" /opt/steps)"
    bash -e -c "$steps" >/dev/null
    eventually shows 'redis_up '
    shows redis_exporter_last_scrape_error
    shows 'redis_up 1$'
    shows 'redis_cluster_raft_commit_index '
    shows 'redis_total_system_memory_bytes '
    [ "$(stat -c '%U %a' /etc/redis-exporter.json)" = "root 640" ]
    echo passed
}

# try_exporter SUITE
try_exporter() {
    new_machine "$1" redis
    apt_in_machine --download-only prometheus-redis-exporter >"$images/exporter.log" 2>&1
    { block monitoring.md 'ACL SETUSER' && block monitoring.md /etc/default/prometheus-redis-exporter; } >"$machine/opt/steps"
    as_script exporter_trial >"$machine/opt/trial.sh"
    chmod +x "$machine/opt/trial.sh"
    run_machine
}

# podman_trial ARCHIVE DIRECTORY LOAD RUN RUN_WITH_FILE: the last three are commands of the manual. It must run isolated.
# Each host is a network namespace, with a store of its own below DIRECTORY. Podman runs rootless, as `nobody`, so that it
# cannot change this machine.
podman_trial() {
    local archive="$1" load="$3" run="$4" run_with_file="$5" homes=/run/homes hosts=(host-1 host-2 host-3) host file count=0
    export REDISCLI_AUTH=PASSWORD
    # on HOST LINE
    on() {
        nsenter --net="/run/netns/$1" setpriv --reuid nobody --regid nogroup --clear-groups \
            env -i -C "$homes/$1" PATH=/usr/sbin:/usr/bin HOME="$homes/$1" XDG_RUNTIME_DIR="$homes/$1/run" sh -ec "$2"
    }
    count_at_each() {
        for host in "${hosts[@]}"; do eventually redis-cli -e -h "$host" RAFT.HEALTH CLUSTER; done
        for host in "${hosts[@]}"; do
            count=$((count + 1))
            [ "$(redis-cli -h "$host" INCR counter)" = "$count" ]
        done
    }

    umask 022
    chmod 755 "$2"
    mount -t tmpfs none /run
    mount -t tmpfs none /dev/shm
    mount --mkdir --bind "$2" "$homes"
    printf '%s\n' "127.0.0.1 localhost" "10.79.0."{"1 host-1","2 host-2","3 host-3"} >/run/hosts
    echo nobody:100000:65536 | tee /run/subuid >/run/subgid
    for file in hosts subuid subgid; do mount --bind "/run/$file" "/etc/$file"; done
    ip link add hosts up address 02:00:00:00:00:01 type bridge
    ip addr add 10.79.0.254/24 dev hosts
    for host in "${hosts[@]}"; do
        ip netns add "$host"
        ip link add "$host" up master hosts type veth peer name eth0 netns "$host"
        printf '%s\n' "link set lo up" "addr add 10.79.0.${host#*-}/24 dev eth0" "link set eth0 up" | ip -netns "$host" -batch -
        mkdir -p "$homes/$host"/{run,.config/containers}
        cp "$archive" "$homes/$host/"
        # There is no systemd here. crun does not support machines that have control groups of both versions.
        printf '%s\n' '[containers]' 'log_driver = "k8s-file"' '[engine]' 'runtime = "runc"' 'cgroup_manager = "cgroupfs"' \
            'events_logger = "none"' 'lock_type = "file"' >"$homes/$host/.config/containers/containers.conf"
        chown -R nobody:nogroup "$homes/$host"
        on "$host" "$load"
        on "$host" "${run/--raft.addr host-1/--raft.addr $host}"
    done
    for host in "${hosts[@]}"; do eventually redis-cli -e -h "$host" PING; done
    redis-cli -e -h host-1 RAFT.CLUSTER INIT
    count_at_each

    # All containers are replaced at once, so only the volumes can have the counter. The file has the former arguments.
    for host in "${hosts[@]}"; do on "$host" 'podman stop --all && podman rm --all' >/dev/null; done
    for host in "${hosts[@]}"; do
        grep -oE -- '--(requirepass|raft\.[a-z-]+) [^ ]+' <<<"${run/--raft.addr host-1/--raft.addr $host}" | cut -c 3- \
            >"$homes/$host/redis.conf"
        on "$host" "$run_with_file"
    done
    count_at_each
    redis-cli -h host-1 RAFT.STATUS
}

try_podman() {
    local load run run_with_file
    need podman:podman runc:runc newuidmap:uidmap
    load="$(block containers.md 'podman load')"
    run="$(block containers.md --raft.seeds)"
    run_with_file="$(block containers.md ./redis.conf)"
    isolated bash -c "$(as_script podman_trial)" - "$artefacts"/*.oci.tar "$work" "$load" "$run" "$run_with_file"
}

unpack_released_image() {
    [ -e "$scratch/image" ] || unpack_image "oci-archive:$(echo "$artefacts"/*.oci.tar)" "$scratch/image"
}

in_containers() {
    unpack_released_image
    touch "$scratch/image/etc/hosts"
    isolated tests/package/containers.sh "$scratch/image" "$work" "$1"
}

# emulated PREFIX: its programs are for arm64.
emulated() {
    local servers="$PWD/target/servers-arm64"
    local emulator="$servers/qemu-aarch64 -cpu neoverse-n1 -L $servers/redis-8.0/tree"
    $emulator "$1/bin/raftlog-tool" --version
    printf '#!/bin/sh\nexec %s "$@"\n' "$emulator $1/bin/redis-raft-sandbox" >"$work/redis-raft-sandbox"
    chmod +x "$work/redis-raft-sandbox"
    fail_over "$work" --server "$servers/redis-8.0/redis-server"
}

# from_source ARGUMENT ..: cargo outside the checkout. The dependencies are kept for the next time.
from_source() {
    env -C "$work" CARGO_TARGET_DIR="$PWD/target/from-source" CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false cargo --quiet "$@"
}

take_from_source() {
    mkdir -p "$work/bin"
    for file in "$@"; do mv "target/from-source/debug/$file" "$work/bin/"; done
    "$work/bin/raftlog-tool" --version
}

try() {
    case "$1" in
    bookworm | trixie)
        boot "$1" redis install
        try_exporter "$1"
        ;;
    valkey) boot trixie valkey install ;;
    upgrades)
        install -D -t "$work/released" "$(scripts/build/released-package.sh)"
        boot trixie redis upgrades
        ;;
    tarball)
        tar -xf "$artefacts"/redis-raft-*-x86_64-linux.tar.gz -C "$work" --strip-components 1
        "$work/bin/raftlog-tool" --version
        fail_over "$work/bin"
        ;;
    arm64)
        EMULATED=arm64 scripts/servers.sh redis-8.0
        dpkg-deb --extract "$artefacts"/redis-raft_*_arm64.deb "$work/package"
        emulated "$work/package/usr"
        tar -xf "$artefacts"/redis-raft-*-aarch64-linux.tar.gz -C "$work"
        emulated "$work"/redis-raft-*-linux
        ;;
    image)
        buildah rmi "$(buildah pull --quiet "docker-archive:$(echo "$artefacts"/*.oci.tar)")"
        in_containers sandbox
        try_podman
        ;;
    compose)
        [ -x target/lint/chart/bin/docker-compose ] || scripts/lint/chart.sh
        export REDIS_PASSWORD="an 'odd' \$one"
        target/lint/chart/bin/docker-compose --file "$artefacts/compose.yaml" config --format json >"$work/compose.json"
        in_containers compose
        ;;
    crates)
        # They name each other by version, as in a registry.
        printf '%s\n' '[workspace]' 'resolver = "2"' 'members = ["crates/*"]' '[patch.crates-io]' >"$work/Cargo.toml"
        for file in "$artefacts"/*.crate; do
            name="$(basename "${file%-*}")"
            mkdir -p "$work/crates/$name"
            tar -x --touch -f "$file" -C "$work/crates/$name" --strip-components 1
            [[ $name != redisraft* ]] || echo "$name.path = \"crates/$name\"" >>"$work/Cargo.toml"
        done
        cp Cargo.lock "$work/"
        from_source build --workspace
        take_from_source libredisraft.so raftlog-tool redis-raft-sandbox
        fail_over "$work/bin"
        ;;
    git)
        git clone --quiet "file://$PWD" "$work/clone"
        git -C "$work/clone" checkout --quiet "$(cut -d, -f1 "$artefacts/COMMIT")"
        from_source build --locked --manifest-path clone/Cargo.toml --package={redisraft,raftlog-tool,redis-raft-sandbox}
        take_from_source libredisraft.so raftlog-tool redis-raft-sandbox
        fail_over "$work/bin"
        ;;
    notices)
        local notices=share/redis-raft/THIRD-PARTY-NOTICES.txt
        python3 -B scripts/build/notices.py >"$work/expected"
        for file in "$artefacts"/redis-raft_*.deb; do
            dpkg-deb --fsys-tarfile "$file" | tar -xO --wildcards "*/$notices" | cmp - "$work/expected"
        done
        for file in "$artefacts"/*-linux.tar.gz; do tar -xOf "$file" --wildcards "*/$notices" | cmp - "$work/expected"; done
        unpack_released_image
        cmp "$scratch/image/usr/$notices" "$work/expected"
        ;;
    manual)
        tar -xf "$artefacts"/*-manual.tar.gz -C "$work" --strip-components 1
        ls "$work"/{index,install,containers,kubernetes}.html "$work"/searchindex*
        ;;
    esac
}

for part in "$@"; do
    echo "== $part"
    work="$scratch/$part.work"
    mkdir -p "$work"
    try "$part"
done
echo "passed: $*"
