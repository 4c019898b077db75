#!/usr/bin/env bash
# Runs Redis' own tests against a plain server, a single node, the leader of three nodes and a gateway, which all have
# the same server version. Prints the tests that fail only with the module. No test is retried.
#   scripts/checks/redis-suite.sh [UNIT ..]    such as unit/type/string; without one, all units that run on an external server
# REDIS_SERVER names the server, and SOURCE a directory with its source where that cannot be fetched. REDISRAFT_SO names a module
# to use in place of a release build. NODES chooses among "1 3 gateway". PORT is the first of three ports (7391).
# QUICK=1 leaves out the fuzz and stress tests, which take most of the time.
# tests/suite/skipped.txt lists the tests that are not run, with the reasons, and skipped-gateway.txt those for a gateway.
set -euo pipefail
FOR_TESTS=1
. "$(dirname "${BASH_SOURCE[0]}")/../lib/prepare.sh"
export LC_ALL=C

server="${REDIS_SERVER:-redis-server}"
version="$("$server" --version | sed -n 's/.* v=\([0-9.]*\).*/\1/p')"
kind="$("$server" --version | sed -n 's/^\([A-Za-z]*\) server.*/\L\1/p')"
home="$PWD/target/suite/$kind-$version"
first_port="${PORT:-7391}"
export LEADER_PORT=$((first_port + 1)) # the port of the leader behind a gateway
long_tests=(fuzz stress 'cardinality of union' 'KEYSIZES - Test hyperloglog' 'after some time' '10000 numeric keys'
    'DBSIZE should be 10' 'SETNX against expired' 'performs GC correctly' 'does not leak' 'random access' 'consistency test'
    'issue #4906' 'blocking FLUSHALL ASYNC' 'during the flush async' 'Corrupted sparse HyperLogLogs doesn' 'results with simd'
    'containing long chain' 'random batch')
export_release_module

fail() {
    echo "$1" >&2
    exit 1
}

pids=()
stop_servers() {
    for pid in ${pids[@]+"${pids[@]}"}; do
        kill -9 "$pid" || true
        wait "$pid" || true
    done 2>/dev/null
    pids=()
}
trap stop_servers EXIT

# await PORT SECTION LINE: waits until INFO has the line.
await() {
    for _ in {1..1200}; do
        if grep -qx "$3"$'\r' <<<"$(redis-cli -p "$1" info "$2" 2>/dev/null)"; then return; fi
        sleep 0.05
    done
    fail "the server at port $1 does not say $3: see $home/server-$1/log, or choose another PORT"
}

# start_server PORT [argument ..]. The tests flush the server, so it must be the one that was started here.
start_server() {
    local port="$1" directory="$home/server-$1"
    rm -rf "$directory"
    mkdir -p "$directory"
    "$server" --bind 127.0.0.1 --port "$port" --dir "$directory" --save '' --enable-debug-command yes --logfile log "${@:2}" &
    pids+=("$!")
    await "$port" server "process_id:$!"
}

# start NODES: 0 is a plain server. The tests know one address, so the timeouts keep leadership there. They send one command
# at a time and kill nothing, so syncs would only make them slow.
start() {
    if [ "$1" = 0 ]; then
        start_server "$first_port"
        return
    fi
    local port how=(init)
    local module=(--loadmodule "$REDISRAFT_SO" election-timeout=20000 main-stall-limit=0 disk-stall-limit=0 log-fsync=no
        share-config=no)
    if [ "$1" = gateway ]; then
        start_server "$LEADER_PORT" "${module[@]}" "addr=127.0.0.1:$LEADER_PORT" follower-proxy=yes
        redis-cli -e -p "$LEADER_PORT" raft.cluster init >/dev/null
        start_server "$first_port" "${module[@]}" gateway=yes "seeds=127.0.0.1:$LEADER_PORT" leader-wait-ms=60000
        await "$first_port" raft raft_ready:yes
        return
    fi
    for ((port = first_port; port < first_port + $1; port++)); do
        start_server "$port" "${module[@]}" "addr=127.0.0.1:$port"
        redis-cli -e -p "$port" raft.cluster "${how[@]}" >/dev/null
        how=(join "127.0.0.1:$first_port")
    done
    await "$first_port" raft "raft_num_voting_nodes:$1"
    redis-cli -e -p "$first_port" dbsize >/dev/null
}

# prepare NODES: writes the list of skipped tests, and a copy of the suite's main file that also loads the Tcl files in
# tests/suite/.
prepare() {
    local lists=(tests/suite/skipped.txt) additions=(tests/suite/patience.tcl)
    [ "$1" != gateway ] || lists+=(tests/suite/skipped-gateway.txt) additions+=(tests/suite/gateway.tcl)
    sed -n 's/^[^#|][^|]*| //p' "${lists[@]}" >"$home/$1.skip"
    [ -z "${QUICK:-}" ] || printf '/(?i)%s\n' "${long_tests[@]}" >>"$home/$1.skip"
    cat "${additions[@]}" | sed '\|^source tests/support/util.tcl|r /dev/stdin' "$source/tests/test_helper.tcl" >"$home/$1.tcl"
    grep -q brief_wait_for_condition "$home/$1.tcl" || fail "$source/tests/test_helper.tcl does not load support/util.tcl"
    : >"$home/$1.passed"
    : >"$home/$1.skipped"
}

# run UNIT NODES: adds the names of the tests that pass to $home/NODES.passed. Each run has fresh servers, because a test that
# fails may leave settings and clients behind.
run() {
    local log="$home/logs/${1//\//-}.$2.log"
    if grep -qxF "$1" "$home/$2.skip"; then
        sed -n "\|^$1: |p" "$home/0.passed" >>"$home/$2.skipped"
        return
    fi
    start "$2"
    (cd "$source" && timeout 900 tclsh "$home/$2.tcl" --host 127.0.0.1 --port "$first_port" --clients 1 --durable \
        --no-latency --timeout 300 --baseport "$((first_port + 40))" --skipfile "$home/$2.skip" --single "$1") 2>&1 |
        sed 's|\x1b\[[0-9;]*m||g' >"$log" || true
    stop_servers
    sed -n "s|^.*\[ok\]: \(.*\) ([0-9]* ms)$|$1: \1|p" "$log" | sort -u -o "$home/$2.passed" - "$home/$2.passed"
    sed -n "s|^.*\[skip\]: |$1: |p" "$log" >>"$home/$2.skipped"
}

# Prints the tests that have passed only on the plain server, except the skipped tests.
differences() {
    sort -u "$home/$1.passed" "$home/$1.skipped" | comm -23 "$home/0.passed" -
}

source="${SOURCE:-$home/source}"
[ -n "${SOURCE:-}" ] || fetch_source "$kind" "$version" "$source" || fail "name a directory with it by SOURCE"
units=("$@")
if [ "${#units[@]}" -eq 0 ]; then
    mapfile -t units < <(cd "$source/tests" && printf '%s\n' unit/*.tcl unit/type/*.tcl | sed 's/\.tcl$//')
fi
read -ra sizes <<<"${NODES:-1 3 gateway}"
mkdir -p "$home/logs"
for nodes in 0 "${sizes[@]}"; do prepare "$nodes"; done

echo "$kind $version, ${#units[@]} units"
for unit in "${units[@]}"; do
    run "$unit" 0
    grep -q "^$unit: " "$home/0.passed" || continue
    for nodes in "${sizes[@]}"; do
        run "$unit" "$nodes"
    done
done

[ -s "$home/0.passed" ] || fail "the plain server has passed no test: see $home/logs/"
echo "a plain server passes $(wc -l <"$home/0.passed") tests"
status=0
for nodes in "${sizes[@]}"; do
    if [ "$nodes" = gateway ]; then subject="a gateway"; else subject="the leader of $nodes"; fi
    echo "$subject passes $(comm -12 "$home/0.passed" "$home/$nodes.passed" | wc -l) of these"
    if [ -n "$(differences "$nodes")" ]; then
        differences "$nodes" | sed 's/^/  fails /'
        status=1
    fi
done
[ "$status" -eq 0 ] || fail "the output of the tests is in $home/logs/"
