#!/usr/bin/env bash
# scripts/try-package.sh [PART ..]: installs the files of scripts/artefacts.sh outside the checkout, and runs a cluster of
# each through a failover. It needs root. Without a PART, all:
#   bookworm trixie valkey    the .deb in a clean Debian that systemd boots; the last is trixie with Valkey's units
#   upgrades                  the .deb over those of 0.2.0, 0.3.0 and 0.4.0
#   tarball arm64             the second has .deb and tarball, unpacked and under qemu-user
#   image compose             the image as a sandbox, and with the compose file
#   crates git                development builds from the crates, and from the URL of this repository
#   manual                    only unpacks it, and looks for its pages
#   notices                   looks for the notices of third parties in each .deb, each tarball and the image
# ARTEFACTS names another folder than target/release-artefacts. scripts/kubernetes.sh tries chart and manifests.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/prepare.sh"
. scripts/images.sh

artefacts="$(realpath "${ARTEFACTS:-target/release-artefacts}")"
parts=(manual notices bookworm trixie valkey upgrades tarball image compose arm64 crates git)
[ "$#" -gt 0 ] || set -- "${parts[@]}"
for part in "$@"; do
    [[ " ${parts[*]} " = *" $part "* ]] || { echo "there is no part '$part'; the parts are: ${parts[*]}" >&2 && exit 2; }
done
[ -e "$artefacts/SHA256SUMS" ] || { echo "$artefacts has no artefacts: run scripts/artefacts.sh" >&2 && exit 1; }
(cd "$artefacts" && sha256sum --check --quiet SHA256SUMS)
need systemd-nspawn:systemd-container jq:jq dpkg-shlibdeps:dpkg-dev
scratch="$(mktemp -d)"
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

# boot SUITE SERVER TRIAL: a machine without a network runs tests/package/trial.sh. It gets the files of $work.
boot() {
    local clean="$images/$1-$2" machine="$images/machine"
    if [ ! -e "$clean" ]; then
        debian "$1"
        rm -rf "$machine"
        cp -a "$images/$1" "$machine"
        systemd-nspawn --quiet --directory "$machine" --register=no --keep-unit --pipe --setenv DEBIAN_FRONTEND=noninteractive \
            sh -c "apt-get update && apt-get install -y --no-install-recommends systemd-sysv $2-server" >"$clean.log" 2>&1
        mv "$machine" "$clean"
    fi
    rm -rf "$machine"
    cp -a "$clean" "$machine"
    cp -r "$work"/. "$artefacts"/redis-raft*_amd64.*deb tests/package/{trial,failover}.sh "$machine/opt/"
    echo "$2 $3" >"$machine/opt/trial"
    timeout 900 systemd-nspawn --quiet --directory "$machine" --private-network --register=no --keep-unit \
        --console=passive --boot systemd.run=/opt/trial.sh >"$images/boot.log" 2>&1 || true
    cat "$machine/opt/trial.log"
    [ "$(tail -1 "$machine/opt/trial.log")" = passed ]
}

# released_package COMMIT: as that release has described it, with a development build of its module, and empty programs.
released_package() {
    local built="$scratch/$1/target/release" file
    scripts/upgrade.sh --build "$1"
    mkdir -p "$built/generated" "$work/released"
    git archive "$1" | tar -x -C "$scratch/$1"
    install -s "target/released/$1/libredisraft.so" "$built/"
    for file in raftlog-tool redis-raft-sandbox; do cp /bin/true "$built/$file"; done
    grep -o 'generated/[^"]*' "$scratch/$1/Cargo.toml" | while read -r file; do
        install -D -m 644 /dev/null "$built/${file/\*/raftlog-tool}"
    done
    env -u CARGO_TARGET_DIR target/tools/bin/cargo-deb --quiet --manifest-path "$scratch/$1/Cargo.toml" --package redisraft \
        --no-build --no-strip --fast --output "$work/released/"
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
    bookworm | trixie) boot "$1" redis install ;;
    valkey) boot trixie valkey install ;;
    upgrades)
        for commit in 57a3e76 bbd4133a a465030b; do released_package "$commit"; done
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
        ;;
    compose)
        [ -x target/lint/chart/bin/docker-compose ] || scripts/lint-chart.sh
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
        python3 -B scripts/notices.py >"$work/expected"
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
