#!/usr/bin/env bash
# scripts/try-package.sh [SUITE ..]: installs the .deb of scripts/package.sh in a clean Debian 12 and 13 (bookworm, trixie).
# Each is booted with systemd and without a network, and runs tests/package/trial.sh. Needs root or sudo.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/prepare.sh"

PATH="$PATH:/usr/sbin" need debootstrap:debootstrap systemd-nspawn:systemd-container
compgen -G 'target/packages/redis-raft_*.deb' >/dev/null || scripts/package.sh
[ "$#" -gt 0 ] || set -- bookworm trixie

for suite in "$@"; do
    image="$PWD/target/images/$suite" machine="$PWD/target/images/machine"
    if [ ! -e "$image.ready" ]; then
        echo "== making a clean $suite"
        mkdir -p target/images
        as_root rm -rf "$image"
        as_root debootstrap --variant=minbase --include=systemd,systemd-sysv,redis-server "$suite" "$image" >"$image.log"
        touch "$image.ready"
    fi
    as_root rm -rf "$machine"
    as_root cp -a "$image" "$machine"
    as_root cp target/packages/redis-raft*deb tests/package/trial.sh "$machine/opt/"
    echo "== $suite"
    as_root timeout 600 systemd-nspawn --quiet --directory "$machine" --private-network --register=no --keep-unit \
        --console=passive --boot systemd.run=/opt/trial.sh || true
    cat "$machine/opt/trial.log"
    [ "$(tail -1 "$machine/opt/trial.log")" = passed ]
done
