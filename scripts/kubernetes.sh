#!/usr/bin/env bash
# Installs the chart by helm against a real control plane, and plays the scenarios of tests/kubernetes/scenarios.py under
# a writer. Kubelet, DNS and volumes are a stand-in. All runs in namespaces of its own. It needs root and micromamba.
#   scripts/kubernetes.sh [SCENARIO ..]    life, disasters, secrets, witness, groups, manifest; without one, all
# Tools and images are kept in target/kubernetes/. REDISRAFT_SO and RAFTLOG_TOOL name other files than the debug build's.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/prepare.sh"

home="$PWD/target/kubernetes"
[ "$(id -u)" -eq 0 ] || { echo "this script needs root, for namespaces and images" >&2 && exit 1; }
need buildah:buildah debootstrap:debootstrap bwrap:bubblewrap ip:iproute2 strip:binutils python3:python3
mkdir -p "$home/images"
[ -x "$home/tools/bin/helm" ] || micromamba create --yes --quiet --prefix "$home/tools" --override-channels \
    --channel conda-forge kubernetes-server kubernetes-client etcd kubernetes-helm
[ -n "${REDISRAFT_SO:-}" ] || cargo build --workspace

work="$(mktemp -d "$home/run-XXXX")"
install -D -s "${REDISRAFT_SO:-target/debug/libredisraft.so}" "$work/package/usr/lib/redis/modules/libredisraft.so"
install -D -s "${RAFTLOG_TOOL:-target/debug/raftlog-tool}" "$work/package/usr/bin/raftlog-tool"

buildah() {
    command buildah --root "$home/storage" --runroot "$home/storage-run" --storage-driver vfs "$@"
}

# image NAME SUITE CONTAINERFILE [OPTION ..]: builds on a Debian from debootstrap, as no registry is at hand.
image() {
    local name="$1" suite="$2" container
    [ ! -e "$home/images/$name.json" ] || return 0
    echo "building the image $name"
    if ! buildah inspect --type image "localhost/$suite" >/dev/null 2>&1; then
        [ -e "$home/$suite/etc/debian_version" ] || debootstrap --variant=minbase "$suite" "$home/$suite" >/dev/null
        container="$(buildah from scratch)"
        buildah add --quiet "$container" "$home/$suite" /
        buildah commit --quiet --rm "$container" "localhost/$suite"
    fi
    if [ ! -e "$work/context" ]; then
        # It stands for the package of scripts/package.sh, which needs a release build.
        mkdir "$work/context" "$work/package/DEBIAN"
        printf '%s\n' 'Package: redis-raft' 'Version: 0' 'Architecture: all' 'Maintainer: none' 'Description: debug build' \
            >"$work/package/DEBIAN/control"
        dpkg-deb -Znone --build "$work/package" "$work/context/redis-raft_0_$(dpkg --print-architecture).deb"
    fi
    buildah build --quiet --isolation chroot --pull-never --file "$3" --build-arg "BASE=localhost/$suite" "${@:4}" \
        --tag "localhost/$name" "$work/context"
    container="$(buildah from --pull-never "localhost/$name")"
    rm -rf "${home:?}/images/$name"
    mv "$(buildah mount "$container")" "$home/images/$name"
    buildah inspect --type image "localhost/$name" >"$home/images/$name.json"
}

image redis-7.0 bookworm packaging/Containerfile
image redis-8.0 trixie packaging/Containerfile
image valkey-8.1 trixie packaging/Containerfile --build-arg SERVER=valkey
image exporter trixie tests/kubernetes/exporter.Containerfile
for name in redis-7.0 redis-8.0 valkey-8.1; do cp -r --remove-destination "$work/package/usr" "$home/images/$name/"; done
rm -rf "$work/package" "$work/context"

# The end of the namespaces ends every process in them.
if PATH="$home/tools/bin:$PATH" unshare --net --mount --pid --fork --kill-child --mount-proc \
    bash -c 'python3 -B tests/kubernetes/scenarios.py "$@"; exit' - "$work" "$home/images" "$@"; then
    rm -r "$work"
else
    echo "the logs of the pods and of the control plane are in $work/logs" >&2
    exit 1
fi
