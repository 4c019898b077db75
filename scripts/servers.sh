#!/usr/bin/env bash
# Fetches other versions of Redis and Valkey into target/servers/<name>/ on Debian 12, without installing them. Four come
# from Debian's own archives; the others come from conda-forge, by micromamba or else by py-rattler. Use the wrapper
# target/servers/<name>/redis-server as REDIS_SERVER. Servers that were fetched before are kept.
#   scripts/servers.sh [NAME ..]    such as redis-8.0; without one, all but valkey-testing
#   scripts/servers.sh --list       prints their names
# EMULATED=arm64 fetches Debian's arm64 servers into target/servers-arm64/ instead. Their wrappers run them in qemu-user.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

emulated="${EMULATED:-}"
servers="$PWD/target/servers${emulated:+-$emulated}"
# Servers of the next Debian release run with the loader and the libraries of that release, not with this machine's.
libraries=(libc6 libssl3t64 libsystemd0 libjemalloc2 liblzf1 libatomic1 libgcc-s1 libstdc++6 libcap2 libzstd1 zlib1g)

from_conda=(redis-7.2 redis-7.4 redis-8.6 redis-8.8 valkey-9.0 valkey-9.1)
if [ "$*" = --list ]; then
    printf '%s\n' redis-8.0 valkey-8.0 valkey-8.1 "${from_conda[@]}" valkey-testing valkey-unchecked | sort
    exit
fi

wanted=("$@")
is_wanted() {
    [ "${#wanted[@]}" -eq 0 ] || [[ " ${wanted[*]} " == *" $1 "* ]]
}

fail() {
    echo "$1" >&2
    exit 1
}

# The address that this machine's own packages come from.
archive() {
    local codename
    codename="$(. /etc/os-release && echo "${VERSION_CODENAME:-}")"
    apt-get indextargets --no-release-info --format '$(RELEASE) $(COMPONENT) $(REPO_URI)' 'Created-By: Packages' |
        awk -v codename="$codename" '$1 == codename && $2 == "main" { print $3; exit }'
}

# apt-get in a root of its own for one suite: the machine's lists, packages and preferences are not touched.
private_apt() {
    local root="$servers/.apt-$1"
    shift
    apt-get -qq -o Dir::Etc::SourceList="$root/sources.list" -o Dir::Etc::SourceParts="$root/none" \
        -o Dir::Etc::Preferences=/dev/null -o Dir::Etc::PreferencesParts="$root/none" -o Dir::State="$root" \
        -o Dir::State::status="$root/status" -o Dir::Cache="$root/cache" -o APT::Sandbox::User="$(id -un)" \
        ${emulated:+-o APT::Architecture="$emulated" -o APT::Architectures="$emulated,amd64"} "$@"
}

prepare_suite() {
    local suite="$1" root="$servers/.apt-$1"
    [ ! -e "$root/ready" ] || return 0
    mkdir -p "$root/none" "$root/lists/partial" "$root/cache/archives/partial"
    touch "$root/status"
    echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $archive $suite main" >"$root/sources.list"
    private_apt "$suite" update
    touch "$root/ready"
}

# wrap NAME COMMAND..: writes the wrapper that runs a server. It uses exec, so its pid is the server's. It is written last, so
# a server that has a wrapper was fetched completely.
wrap() {
    local home="$servers/$1"
    {
        echo '#!/bin/sh'
        printf 'exec'
        printf ' %q' "${@:2}"
        # On arm64 a server looks for a defect of old kernels in /proc, and takes the emulator's answer for that defect.
        echo " \"\$@\"${emulated:+ --ignore-warnings ARM64-COW-BUG}"
    } >"$home/redis-server.new"
    chmod +x "$home/redis-server.new"
    "$home/redis-server.new" --version >/dev/null || fail "$1 does not run on this machine"
    mv "$home/redis-server.new" "$home/redis-server"
}

# add_checker NAME: the server under the name with which it checks a dump. A wrapper does not pass its own name on.
add_checker() {
    local home="$servers/$1" words
    [ ! -e "$home/checker/redis-check-rdb" ] || return 0
    mkdir -p "$home/checker"
    words=("$(realpath "$home/redis-server")")
    [ "$(head -c 2 "${words[0]}")" != '#!' ] || eval "words=($(sed -n 's/^exec \(.*\) "$@".*/\1/p' "$home/redis-server"))"
    if [ "${#words[@]}" -eq 1 ]; then
        ln -s "${words[0]}" "$home/checker/redis-check-rdb"
    else
        sed -e 's/--argv0 [a-z-]*/--argv0 redis-check-rdb/' -e 's/ -cpu / -0 redis-check-rdb&/' -e 's/"$@".*/"$@"/' \
            "$home/redis-server" >"$home/checker/redis-check-rdb"
        chmod +x "$home/checker/redis-check-rdb"
    fi
}

tell() {
    add_checker "$1"
    echo "${servers#"$PWD/"}/$1/redis-server: $("$servers/$1/redis-server" --version | cut -d ' ' -f 1-3)"
}

# fetch NAME SUITE PROGRAM PACKAGE..: from Debian, with the packages that the program needs.
fetch() {
    local name="$1" suite="$2" program="$3" packages=("${@:4}")
    local home="$servers/$name" loader=()
    is_wanted "$name" || return 0
    if [ ! -x "$home/redis-server" ]; then
        echo "fetching $name from $suite"
        prepare_suite "$suite"
        rm -rf "$home"
        mkdir -p "$home/packages" "$home/tree"
        (cd "$home/packages" && private_apt "$suite" download "${packages[@]}")
        for package in "$home"/packages/*.deb; do dpkg -x "$package" "$home/tree"; done
        rm -r "$home/packages"
        if [ -n "$emulated" ]; then
            # Debian 13 has its loader in /usr/lib only. The chosen processor has no pointer authentication, which is slow here.
            [ -e "$home/tree/lib" ] || ln -s usr/lib "$home/tree/lib"
            loader=("$servers/qemu-aarch64" -cpu neoverse-n1 -L "$home/tree")
        elif compgen -G "$home/tree/usr/lib/*/ld-linux-*" >/dev/null; then
            local found=("$home"/tree/usr/lib/*/ld-linux-*)
            loader=("${found[0]}" --library-path "$(dirname "${found[0]}")" --argv0 "$program")
        fi
        wrap "$name" ${loader[@]+"${loader[@]}"} "$home/tree/usr/bin/$program"
    fi
    tell "$name"
}

# From Debian 13, where it is linked statically. That of Debian 12 aborts when a forked child starts a thread, as that of a
# snapshot does.
fetch_emulator() {
    local home="$servers/.qemu"
    [ ! -x "$servers/qemu-aarch64" ] || return 0
    prepare_suite trixie
    rm -rf "$home"
    mkdir -p "$home"
    (cd "$home" && private_apt trixie download qemu-user:amd64 && dpkg -x qemu-user_*.deb .)
    mv "$home/usr/bin/qemu-aarch64" "$servers/"
    rm -r "$home"
}

# fetch_from_conda NAME: the versions that Debian does not have.
fetch_from_conda() {
    local name="$1" program="${1%-*}-server" version="${1#*-}"
    local home="$servers/$name"
    is_wanted "$name" || return 0
    if [ ! -x "$home/redis-server" ]; then
        echo "fetching $name from conda-forge"
        rm -rf "$home"
        mkdir -p "$home"
        scripts/lib/from-conda.sh "$home/env" "$program=$version" ||
            fail "cannot fetch $name: 'micromamba search --channel conda-forge $program' shows the available versions"
        wrap "$name" "$home/env/bin/$program"
    fi
    tell "$name"
}

# valkey-unchecked: a copy of Valkey 9.1 that calls itself 9.9, so that the module runs as on a server newer than it knows.
make_unchecked() {
    local home="$servers/valkey-unchecked" original="$servers/valkey-9.1/env/bin/valkey-server" version
    is_wanted valkey-unchecked || return 0
    if [ ! -x "$home/redis-server" ]; then
        scripts/servers.sh valkey-9.1 >/dev/null
        version="$("$original" --version | sed 's/.* v=\([0-9.]*\) .*/\1/')"
        rm -rf "$home"
        mkdir -p "$home/bin"
        ln -s ../valkey-9.1/env/lib "$home/lib"
        LC_ALL=C sed "s/${version//./\\.}\x00/9.9${version#9.1}\x00/g" "$original" >"$home/bin/valkey-server"
        chmod +x "$home/bin/valkey-server"
        wrap valkey-unchecked "$home/bin/valkey-server"
    fi
    tell valkey-unchecked
}

command -v apt-get >/dev/null && command -v dpkg >/dev/null || fail "this script needs apt-get and dpkg"
archive="$(archive)"
[ -n "$archive" ] || fail "the sources of apt have no Debian release of this machine: cannot tell where to fetch from"
mkdir -p "$servers"

case "$emulated" in
"") fetch valkey-8.0 bookworm-backports valkey-server valkey-server valkey-tools ;;
arm64)
    fetch_emulator
    fetch redis-7.0 bookworm redis-server redis-server redis-tools "${libraries[@]/%t64/}" liblzma5 liblz4-1 libgcrypt20 \
        libgpg-error0
    ;;
*) fail "EMULATED=$emulated: only arm64 is known" ;;
esac
fetch redis-8.0 trixie redis-server redis-server redis-tools "${libraries[@]}"
fetch valkey-8.1 trixie valkey-server valkey-server valkey-tools "${libraries[@]}"
# Debian's testing changes from day to day, so this server is fetched only on request. Only the matrix needs it.
[ "$#" -eq 0 ] || fetch valkey-testing testing valkey-server valkey-server valkey-tools "${libraries[@]}"

if [ -z "$emulated" ]; then
    for name in "${from_conda[@]}"; do fetch_from_conda "$name"; done
    make_unchecked
fi
# Builds that were linked by hand.
for linked in "$servers"/*/redis-server; do
    [ ! -x "$linked" ] || add_checker "$(basename "$(dirname "$linked")")"
done
for name in "$@"; do
    [ -x "$servers/$name/redis-server" ] || fail "there is no server $name: see scripts/servers.sh --list"
done
