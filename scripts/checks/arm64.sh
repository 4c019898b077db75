#!/usr/bin/env bash
# scripts/checks/arm64.sh [NAME ..]: on an amd64 machine, tests the arm64 package in Debian's arm64 servers under qemu-user: alone,
# and in clusters with the same server for amd64. A NAME is redis-7.0, redis-8.0 or valkey-8.1; without one, all.
# It builds the package if target/packages-arm64/ has none. TESTS and MIXED_TESTS choose other tests of tests/server/.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/../lib/prepare.sh"

read -ra tests <<<"${TESTS:-self_test::each_type transports::small_replies failover::killing_the_leader \
    failover::killing_all snapshot::a_follower_that_was_away tls::three_nodes}"
read -ra mixed_tests <<<"${MIXED_TESTS:-architectures:: snapshot::a_follower_that_was_away digest::nodes_agree \
    effects::every_command}"
[ "$#" -gt 0 ] || set -- redis-7.0 redis-8.0 valkey-8.1

EMULATED=arm64 scripts/servers.sh "$@"
compgen -G 'target/packages-arm64/redis-raft_*.deb' >/dev/null || scripts/package.sh arm64
out="$PWD/target/arm64"
rm -rf "$out"
mkdir -p "$out"
dpkg-deb --extract target/packages-arm64/redis-raft_*.deb "$out/package"
arm_module="$out/package/usr/lib/redis/modules/libredisraft.so"

listed="$(cargo test --workspace --test server -- --list)"
for test in "${tests[@]}" "${mixed_tests[@]}"; do
    grep -qF "$test" <<<"$listed" || { echo "tests/server/ has no test $test" >&2 && exit 1; }
done
amd_module="$(module_of_tests)"

failed=0
# run TITLE TEST ..
run() {
    local log="$out/${1// /-}.log"
    echo "== $1"
    cargo test --workspace --test server -- --include-ignored "${@:2}" >"$log" 2>&1 || failed=1
    grep '^test ' "$log" || true
}

for name in "$@"; do
    arm="$PWD/target/servers-arm64/$name/redis-server"
    if [ "$name" = redis-7.0 ]; then
        amd="$(server_of installed)"
    else
        scripts/servers.sh "$name" >/dev/null
        amd="$(server_of "$name")"
    fi
    REDIS_SERVER="$arm" REDISRAFT_SO="$arm_module" run "$name on arm64" "${tests[@]}"
    REDIS_SERVER="$arm" REDISRAFT_SO="$arm_module" MIXED_SERVER="$amd" MIXED_SO="$amd_module" \
        run "$name founded on arm64" "${mixed_tests[@]}"
    REDIS_SERVER="$amd" REDISRAFT_SO="$amd_module" MIXED_SERVER="$arm" MIXED_SO="$arm_module" \
        run "$name founded on amd64" "${mixed_tests[@]}"
done
if [ "$failed" -eq 0 ]; then echo passed; else echo "FAILED: the logs are in target/arm64/"; fi
exit "$failed"
