# Installs the packages that the other scripts need on Debian 12 with rustup, if they are missing; only then it needs root
# or sudo. The other scripts source this file. FOR_TESTS=1 adds what only tests need.

cd "$(dirname "${BASH_SOURCE[0]}")/../.."

# Prints the versions of all releases, oldest first.
releases() {
    awk '!/^#/ { print $1 }' RELEASES
}

# commit_of VERSION
commit_of() {
    awk -v version="$1" '$1 "" == version { print $2; found = 1 } END { exit !found }' RELEASES ||
        { echo "there is no release '$1'; the file RELEASES has: $(releases | xargs)" >&2 && return 2; }
}

LAST_RELEASE="$(releases | tail -1)"

# The Cargo profile in which the scripts build tests, and its directory. scripts/test.sh chooses `checks`.
TEST_PROFILE="${TEST_PROFILE:-dev}"
BUILT="$(realpath -ms "${CARGO_TARGET_DIR:-target}/${TEST_PROFILE/#dev/debug}")"
[ "$TEST_PROFILE" != checks ] || export RUSTC_WORKSPACE_WRAPPER="$PWD/scripts/lib/rustc-wrapper.sh"

# Always selects the whole workspace. Any other choice of packages would change the dependencies' features, and so
# recompile them.
cargo_test() {
    cargo test --profile "$TEST_PROFILE" --workspace --no-fail-fast "$@"
}

# Huge pages save the compiler a quarter of its time in a virtual machine. The variable must not reach a server, whose
# allocator may read it too.
cargo_build_tests() {
    MALLOC_CONF=thp:always,metadata_thp:always cargo_test --no-run "$@"
}

# A release build does without the wrapper of the profile `checks`. With the wrapper, Cargo would build it a second time.
cargo_build_release() {
    env -u RUSTC_WORKSPACE_WRAPPER cargo build --release --quiet "$@"
}

# Runs apt-get under a lock, because checks run in parallel and apt-get fails while another apt-get is running.
apt_get() {
    mkdir -p target
    { flock 9 && as_root env DEBIAN_FRONTEND=noninteractive apt-get -qq "$@" 9>&-; } 9>target/apt.lock
}

as_root() {
    if [ "$(id -u)" -eq 0 ]; then "$@"; else sudo "$@"; fi
}

# bindgen loads the C interface of libclang. libclang-cpp.so, which comes with other packages, does not have it.
has_libclang() {
    compgen -G '/usr/lib/llvm-*/lib/libclang[.-][s0-9]*' >/dev/null ||
        ldconfig -p 2>/dev/null | grep -Eq 'libclang(-[0-9.]+)?\.so'
}

install_missing_packages() {
    local missing=()
    command -v redis-server >/dev/null || missing+=(redis-server)
    { command -v redis-cli && command -v redis-benchmark; } >/dev/null || missing+=(redis-tools)
    command -v cc >/dev/null || missing+=(gcc libc6-dev)
    has_libclang || missing+=(libclang-dev)
    command -v openssl >/dev/null || missing+=(openssl)
    { command -v unshare && command -v setpriv && command -v prlimit; } >/dev/null || missing+=(util-linux)
    if [ -n "${FOR_TESTS:-}" ]; then
        command -v c++ >/dev/null || missing+=(g++) # for libFuzzer
        command -v patch >/dev/null || missing+=(patch)
        command -v tclsh >/dev/null || missing+=(tcl) # for the tests of Redis itself
        command -v curl >/dev/null || missing+=(curl)
        command -v jq >/dev/null || missing+=(jq) # for scripts/test.sh and the scripts of the chart
        command -v rclone >/dev/null || missing+=(rclone) # for the scripts of the chart
        command -v rsync >/dev/null || missing+=(rsync) # for the scripts of the manual
        command -v ip >/dev/null || missing+=(iproute2)
        [ -x /usr/sbin/nft ] || missing+=(nftables) # for the tests that drop packets
        /usr/bin/python3 -c 'import redis' 2>/dev/null || missing+=(python3-redis) # for the tutorial
        /usr/bin/python3 -c 'import pytest' 2>/dev/null || missing+=(python3-pytest) # for examples/pytest
        command -v git >/dev/null || missing+=(git) # for the module of the last release
        python3 -m pip --version >/dev/null 2>&1 || missing+=(python3 python3-pip)
        [ -x /sbin/mkfs.btrfs ] || missing+=(btrfs-progs) # for the tests of full disks
        [ -x /sbin/mkfs.xfs ] || missing+=(xfsprogs)
        [ -x /sbin/mkfs.ext4 ] || missing+=(e2fsprogs)
    fi
    install_packages "${missing[@]}"
}

# need PROGRAM:PACKAGE ..
need() {
    local pair missing=()
    for pair in "$@"; do command -v "${pair%:*}" >/dev/null || missing+=("${pair#*:}"); done
    install_packages "${missing[@]}"
}

install_packages() {
    local missing=("$@")
    if [ "${#missing[@]}" -eq 0 ]; then return; fi
    echo "installing ${missing[*]}" >&2
    if ! command -v apt-get >/dev/null; then
        echo "this script installs packages with apt-get only; install ${missing[*]} and run it again" >&2
        exit 1
    fi
    apt_get update >&2
    apt_get install -y --no-install-recommends "${missing[@]}" >/dev/null
}

find_cargo() {
    if ! command -v cargo >/dev/null && [ -r "${CARGO_HOME:-$HOME/.cargo}/env" ]; then
        . "${CARGO_HOME:-$HOME/.cargo}/env"
    fi
    if ! command -v cargo >/dev/null; then
        echo "cargo is missing: install Rust from https://rustup.rs and run this script again" >&2
        exit 1
    fi
}

# server_of NAME: the program of a server of scripts/servers.sh, or of the "installed" one.
server_of() {
    case "$1" in
    installed) command -v redis-server ;;
    *) echo "$PWD/target/servers/$1/redis-server" ;;
    esac
}

# fetch_source KIND VERSION DIRECTORY: downloads the source of redis or valkey, unless DIRECTORY has it already.
# Debian's archive has only Debian's versions, so GitHub is the fallback.
fetch_source() {
    local debian="http://deb.debian.org/debian/pool/main/${1:0:1}/$1/$1_$2.orig.tar.gz"
    local github="https://github.com/${1/valkey/valkey-io}/$1/archive/refs/tags/$2.tar.gz" address
    [ ! -e "$3/runtest" ] || return 0
    mkdir -p "$3"
    for address in "$debian" "$github"; do
        if curl --fail --silent --location --max-time 120 "$address" | tar -xz -C "$3" --strip-components 1 2>/dev/null; then
            return
        fi
    done
    rm -r "$3"
    echo "cannot fetch the source of $1 $2" >&2
    return 1
}

# Prepares this shell for server tests. They mostly wait, and a thousand clients need as many descriptors.
make_room_for_tests() {
    export RUST_TEST_THREADS="${RUST_TEST_THREADS:-$((3 * $(nproc)))}"
    ulimit -Sn 16384 2>/dev/null || ulimit -Sn "$(ulimit -Hn)"
}

# module_of_tests [ARGUMENT ..]: builds the module as for the tests, and prints its path. Cargo leaves a library that only
# tests need in a directory that is named by a hash.
module_of_tests() {
    cargo_build_tests "$@" --quiet --test tidy --message-format=json-render-diagnostics | grep -o '/[^"]*/libredisraft\.so'
}

# export_module: sets REDISRAFT_SO, unless it names a module already, to that of the tests, which is not built a second time.
export_module() {
    [ -n "${REDISRAFT_SO:-}" ] || REDISRAFT_SO="$(module_of_tests)"
    REDISRAFT_SO="$(realpath "$REDISRAFT_SO")"
    export REDISRAFT_SO
}

# export_release_module: the same with a release build. Another choice of packages would compile the module again.
export_release_module() {
    if [ -z "${REDISRAFT_SO:-}" ]; then
        cargo_build_release
        REDISRAFT_SO="${CARGO_TARGET_DIR:-target}/release/libredisraft.so"
    fi
    export_module
}

# ignored_tests TEXT: prints a filter for each test that has TEXT in the reason of its `#[ignore]`.
ignored_tests() {
    git grep -hA2 "^#\[ignore.*$1" tests | sed -n 's/^fn \(\w*\).*/::\1/p'
}

# count_tests LOG ..: one line of totals. The test runner counts as passed what `require!` has skipped.
count_tests() {
    awk '/^test result:/ { passed += $4; failed += $6 } /SKIPPED [a-z0-9_:]+ \(/ { skipped++ }
        END { printf "%d passed, %d failed, %d skipped\n", passed - skipped, failed, skipped }' "$@"
}

check_redis_version() {
    local version
    version="$("${REDIS_SERVER:-redis-server}" --version | sed -n 's/.* v=\([0-9.]*\).*/\1/p')"
    if [ -z "$version" ] || ! printf '%s\n' 7.0.6 "$version" | sort --check=quiet --version-sort; then
        echo "redis-server 7.0.6 or newer is needed: $("${REDIS_SERVER:-redis-server}" --version)" >&2
        exit 1
    fi
}

install_missing_packages
find_cargo
# In the profile `checks`, clippy compiles the tests.
if [ -n "${FOR_TESTS:-}" ]; then
    { cargo fmt --version && cargo clippy --version; } >/dev/null 2>&1 || rustup component add rustfmt clippy
fi
check_redis_version
