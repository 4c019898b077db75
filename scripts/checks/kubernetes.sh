#!/usr/bin/env bash
# Installs the chart by helm against a real control plane, and plays the scenarios of tests/kubernetes/scenarios.py under
# a writer. Kubelet, DNS and volumes are a stand-in. All runs in namespaces of its own. It needs root and micromamba.
#   scripts/checks/kubernetes.sh [SCENARIO ..]    life, disasters, secrets, witness, groups, sidecar, manifest, upgrades; or all
# Tools and images are kept in target/kubernetes/. REDISRAFT_SO and RAFTLOG_TOOL name other files than the debug build's.
# ARTEFACTS names a folder of scripts/build/artefacts.sh, whose chart and image are then taken.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/../lib/prepare.sh"
. scripts/lib/images.sh

home="$PWD/target/kubernetes" scenarios=" $* "
need strip:binutils python3:python3
mkdir -p "$home/images"
[ -x "$home/tools/bin/helm" ] || micromamba create --yes --quiet --prefix "$home/tools" --override-channels \
    --channel conda-forge kubernetes-server kubernetes-client etcd kubernetes-helm
export PATH="$home/tools/bin:$PATH"
work="$(mktemp -d "$home/run-XXXX")"
mkdir "$work/images" "$work/context"

is_played() {
    [[ $scenarios = "  " || $scenarios = *" $1 "* ]]
}

# image NAME SUITE CONTAINERFILE [OPTION ..]: is built once, and gets the module of today in each run.
image() {
    if [ ! -e "$home/images/$1.json" ]; then
        build_image "localhost/$1" "$2" "$3" "$work/context" "${@:4}"
        unpack_image "localhost/$1" "$home/images/$1"
    fi
    cp -al "$home/images/$1"{,.json} "$work/images/"
    dpkg-deb --extract "$work"/context/*.deb "$work/images/$1"
}

if [ -n "${ARTEFACTS:-}" ]; then
    cp "$ARTEFACTS"/redis-raft_*_"$(dpkg --print-architecture)".deb "$work/context/"
    cp "$ARTEFACTS"/redis-raft-*.tgz "$work/"
    unpack_image "oci-archive:$(echo "$ARTEFACTS"/redis-raft-*.oci.tar)" "$work/images/redis-8.0"
else
    [ -n "${REDISRAFT_SO:-}" ] || cargo build --workspace
    # It stands for the package of scripts/package.sh, which needs a release build.
    install -D -s "${REDISRAFT_SO:-target/debug/libredisraft.so}" "$work/package/usr/lib/redis/modules/libredisraft.so"
    install -D -s "${RAFTLOG_TOOL:-target/debug/raftlog-tool}" "$work/package/usr/bin/raftlog-tool"
    install -D -t "$work/package/usr/share/redis-raft" packaging/entrypoint.sh
    mkdir "$work/package/DEBIAN"
    printf '%s\n' 'Package: redis-raft' 'Version: 0' 'Architecture: all' 'Maintainer: none' 'Description: debug build' \
        >"$work/package/DEBIAN/control"
    dpkg-deb -Znone --build "$work/package" "$work/context/redis-raft_0_$(dpkg --print-architecture).deb"
    helm package packaging/chart --destination "$work"
    image redis-8.0 trixie packaging/Containerfile
fi
if is_played life; then
    image redis-7.0 bookworm packaging/Containerfile
    image exporter trixie tests/kubernetes/exporter.Containerfile
fi
if is_played secrets; then image valkey-8.1 trixie packaging/Containerfile --build-arg SERVER=valkey; fi
if is_played upgrades; then
    # The image of the last release is that of today with the release's module.
    scripts/checks/upgrade.sh --build
    for part in "" .json; do cp -al "$work/images/redis-8.0$part" "$work/images/former$part"; done
    install -s "target/released/$LAST_RELEASE/libredisraft.so" "$work/images/former/usr/lib/redis/modules/"
    mkdir "$work/former"
    git archive "$(commit_of "$LAST_RELEASE")" packaging monitoring | tar -x -C "$work/former"
fi
rm -rf "$work/package" "$work/context"

# The end of the namespaces ends every process in them.
if unshare --net --mount --pid --fork --kill-child --mount-proc \
    bash -c 'python3 -B tests/kubernetes/scenarios.py "$@"; exit' - "$work" "$work/images" "$@"; then
    rm -r "$work"
else
    echo "the logs of the pods and of the control plane are in $work/logs" >&2
    exit 1
fi
