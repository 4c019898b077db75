#!/usr/bin/env bash
# scripts/checks/setup.sh PACKAGE [valkey]: types the lines of the README and of the manual on fresh machines with systemd.
# A program counts through a gateway while the leader is killed, and all machines upgrade and reboot at once. It also
# follows the way by hand. With FORMER_PACKAGE, the .deb of the last release, that release sets the cluster up.
# PACKAGE is the .deb of scripts/package.sh. The machines have Debian 12 and Redis, or Debian 13 and Valkey. It needs root.
set -Eeuo pipefail
[ -f "${1:-}" ] || { echo "usage: $0 PACKAGE [valkey]" >&2 && exit 2; }
package="$(realpath "$1")" product="${2:-redis}" script="$(realpath "$0")"
[ -z "${FORMER_PACKAGE:-}" ] || FORMER_PACKAGE="$(realpath "$FORMER_PACKAGE")"
. "$(dirname "${BASH_SOURCE[0]}")/../lib/prepare.sh"
. scripts/lib/images.sh
. scripts/lib/machines.sh
need systemd-nspawn:systemd-container tcpdump:tcpdump pgrep:procps
hosts=(a b c app)

if [ -z "${MACHINES:-}" ]; then
    suite=bookworm
    [ "$product" = redis ] || suite=trixie
    IMAGE="$(prepare_image "$suite" "$product-server")"
    machines="$(mktemp -d "$images/machines.XXXXXX")"
    trap 'remove_control_groups "${hosts[@]}"; rm -rf "$machines"' EXIT
    # The end of the namespaces ends every machine.
    IMAGE="$IMAGE" MACHINES="$machines" timeout 1800 unshare --net --mount --pid --fork --kill-child --mount-proc \
        "$script" "$package" "$product"
    exit
fi
machines="$MACHINES" token="" url=""
trap 'echo "failed in line $LINENO: $BASH_COMMAND" >&2; tail -n 8 "$machines"/*/var/log/"$product"/*.log >&2' ERR

eventually() {
    local end=$((SECONDS + 90))
    until "$@" >/dev/null 2>&1; do
        ((SECONDS < end)) || "$@"
        sleep 0.2
    done
}

start() {
    local host
    for host in "$@"; do boot "$host"; done
    for host in "$@"; do eventually has_booted "$host"; done
}

# give PACKAGE HOST ..
give() {
    local host
    for host in "${@:2}"; do cp "$1" "$machines/$host/$(realpath --relative-to / ~root)/redis-raft_trial.deb"; done
}

# start_fresh PACKAGE HOST ..
start_fresh() {
    local host
    give "$@"
    shift
    start "$@"
    [ "$product" = redis ] || for host in "$@"; do on "$host" "apt install $product-server" >/dev/null 2>&1; done
}

# type_at HOST LINE: TOKEN and URL stand for the last ones that were printed. The output is in $said too.
type_at() {
    local line="${2/ TOKEN/ $token}"
    line="${line/ URL/ $url}"
    [ "$product" = redis ] || line="$(sed -E 's,/(etc|lib)/redis/,/\1/valkey/,g; s,\bredis(-backups|-gateway|-server|-cli|\.conf),valkey\1,g
        s/ -([og]) redis/ -\1 valkey/g; s/(raft|gateway)(\.conf\.example)/\1-valkey\2/' <<<"$line")"
    echo "$1\$ $2"
    said="$(on "$1" "apt() { command apt \"\$@\" >apt.log 2>&1 || { cat apt.log >&2; false; }; }; $line" 2>&1 | tee >(cat >&2))"
    token="$(grep -oE 'raft-(node|gateway)-\S{99,}' <<<"$said" || echo "$token")"
    url="$(grep -E '^redis://' <<<"$said" || echo "$url")"
}

# at_once LINE HOST ..
at_once() {
    local host pid pids=()
    for host in "${@:2}"; do
        type_at "$host" "$1" &
        pids+=($!)
    done
    for pid in "${pids[@]}"; do wait "$pid"; done
}

# block PAGE TEXT: prints the only block of commands on that page that contains the text.
block() {
    awk -v RS= -v text="$2" '/^    / && index($0, text) { print; found++ } END { exit found != 1 }' "$1"
}

# follow PAGE TEXT: types that block, whose lines begin with the prompt of their machine.
follow() {
    local lines line
    lines="$(block "$@")"
    while read -r -u 3 line; do type_at "${line%%\$ *}" "${line#*\$ }"; done 3<<<"$lines"
}

# advised TEXT: prints the command with that text among those that the last line has advised.
advised() {
    grep '^    ' <<<"$said" | grep -F "$1"
}

is_healthy() {
    on "$1" 'redis-raft cli RAFT.STATUS' | grep 'Healthy: 3 voters'
}

counted() {
    grep -c . "$machines/app/var/lib/counts"
}

has_counted() {
    (($(counted) >= $1))
}

goes_on_counting() {
    eventually has_counted $(($(counted) + 50))
}

# So far the program has seen no error, and each number once.
has_seen_no_error() {
    goes_on_counting
    [ "$(on app 'systemctl show --value -p NRestarts count')" = 0 ]
    awk '$0 != NR { print "line " NR " of the counts is " $0; exit 1 }' "$machines/app/var/lib/counts"
}

# runs_what_is_installed HOST UNIT
runs_what_is_installed() {
    on "$1" "maps=/proc/\$(systemctl show --value -p MainPID $2)/maps; grep -q libredisraft \$maps; ! grep '/usr/.*deleted' \$maps"
}

echo "== The README's lines"
make_machines "$IMAGE" "${hosts[@]}"
start_fresh "${FORMER_PACKAGE:-$package}" "${hosts[@]}"
tcpdump --relinquish-privileges root --interface switch --packet-buffered -w - >"$machines/capture" 2>"$machines/tcpdump.log" &
capture=$!
eventually grep listening "$machines/tcpdump.log"
follow README.md 'redis-raft init'
[ "$(tail -1 <<<"$said")" = 1 ]
eventually is_healthy a
[ "$(on app "$product-cli DBSIZE")" = 0 ] # Debian's own server has got nothing
if [ -n "${FORMER_PACKAGE:-}" ]; then
    echo "== The upgrade from the last release"
    give "$package" "${hosts[@]}"
    at_once "$(block docs/upgrading.md 'redis-raft_*.deb')" "${hosts[@]}"
    is_healthy a
    at_once "$(block docs/upgrading.md 'redis-raft update')" a b c
    for host in a b c; do runs_what_is_installed "$host" "$product-server"; done
    eventually is_healthy a
    type_at a 'redis-raft cli -e RAFT.ROTATE_SECRET; redis-raft token --gateway'
fi
type_at app 'redis-raft gateway TOKEN'
type_at app "$(advised 'systemctl disable')"
type_at a 'redis-raft init a b c'
type_at a "$(advised maxmemory)"
[ "$(on b "stat -c '%U:%G %a' /etc/$product/raft.conf /etc/redis-raft/{ca.key,node.pem}" | xargs)" = \
    "$product:$product 640 root:root 600 root:$product 640" ]
on b 'redis-raft cli -e RAFT.BACKUP NOW && ls /usr/share/man/man1/redis-raft{,-join}.1.gz /usr/share/bash-completion/completions/redis-raft'

echo "== A program counts"
cat >"$machines/app/etc/systemd/system/count.service" <<END
[Service]
ExecStart=sh -c '$product-cli --no-auth-warning -e -u $url -r -1 -i 0.01 INCR the-counted-key | cat >>/var/lib/counts'
Restart=always
RestartSec=1
[Install]
WantedBy=multi-user.target
END
on app "touch /var/lib/counts; systemctl enable --now count; redis-raft cli -e SET the-secret-key the-secret-value"
goes_on_counting
for host in a b c; do
    if on "$host" 'redis-raft cli -e RAFT.HEALTH LEADER' >/dev/null 2>&1; then leader="$host"; fi
done
on "$leader" "kill -9 \$(systemctl show --value -p MainPID $product-server)"
goes_on_counting
eventually is_healthy "$leader"
for host in a b c; do type_at "$host" "$(block docs/certificates.md 'redis-raft renew' | cut -d '$' -f 2)"; done
has_seen_no_error

echo "== All nodes upgrade at once, and take the package's redis.conf"
upgrade="rm /etc/redis/redis.conf; apt install --reinstall -o Dpkg::Options::=--force-confmiss $product-server $product-tools"
for line in "$upgrade" 'apt install --reinstall ./redis-raft_*.deb'; do
    at_once "$line" a b c
    for host in a b c; do runs_what_is_installed "$host" "$product-server"; done
    eventually is_healthy a
    has_seen_no_error
done

echo "== All nodes reboot at once"
reboot_in_order a b c
for host in a b c; do eventually has_booted "$host"; done
eventually is_healthy a
has_seen_no_error
for host in a b c; do [ "$(on "$host" "journalctl -u $product-server | grep -c 'it is its turn'")" -ge 3 ]; done

echo "== The gateway's machine upgrades and reboots, and the package stays under a running server"
for line in "apt install --reinstall $product-tools" 'apt install --reinstall ./redis-raft_*.deb'; do
    type_at app "$line"
    runs_what_is_installed app "$product-server@gateway"
done
for host in a app; do
    type_at "$host" 'if apt remove redis-raft; then false; fi; redis-raft --version'
    grep -q 'would not start again' <<<"$said"
done
reboot_in_order app
eventually has_booted app
goes_on_counting

echo "== All machines lose their power"
halt KILL "${hosts[@]}"
start "${hosts[@]}"
goes_on_counting
eventually is_healthy a

echo "== A new machine takes the place of the first"
halt KILL a
install_machine "$IMAGE" a
start_fresh "$package" a
type_at b 'redis-raft token'
type_at a 'apt install ./redis-raft_*.deb && redis-raft join TOKEN'
eventually is_healthy a
follow docs/tokens.md 'ACL DELUSER'
on app 'systemctl stop count'
# A lost write would give its number a second time.
last="$(grep -E '^[0-9]+$' "$machines/app/var/lib/counts" | awk '$0 <= last { print $0 " after " last; exit 1 } { last = $0 } END { print last }')"
(($(on app 'redis-raft cli GET the-counted-key') >= last))
[ "$(on app 'redis-raft cli GET the-secret-key')" = the-secret-value ]

echo "== The traffic between the machines"
on app 'echo the-control >/dev/udp/a/9'
eventually grep -q the-control "$machines/capture"
kill "$capture"
secrets="$(sed -n 's/^raft.cluster-password //p' "$machines"/{b,app}/etc/"$product"/*.conf; grep -oE '[0-9a-f]{32}' <<<"$url")"
[ "$(wc -l <<<"$secrets")" = 3 ]
if grep -aoF -e "$secrets" -e the-counted-key -e the-secret -e INCR -e AUTH "$machines/capture"; then false; fi
captured="$(stat -c %s "$machines/capture")"

echo "== A majority is lost"
at_once 'redis-raft stop --now; rm -rf /var/lib/redis/*; systemctl start redis-server' a b
eventually on c '{ redis-raft status || true; } | grep "redis-raft recover"'
type_at c 'redis-raft recover'
at_once "$(advised recover)" a b c
eventually is_healthy a

echo "== Start again, and go the way by hand, with TLS"
on c 'redis-raft cli -e CONFIG REWRITE; redis-raft cli -e RAFT.BACKUP NOW; cp -r /var/lib/*-backups /srv/copy'
lines="$(block docs/setup.md 'redis-raft reset' | sed 's/^ *c\$ //')"
at_once "$lines" "${hosts[@]}"
type_at c 'systemctl start redis-server; redis-cli SET key value; if redis-raft init c; then false; fi'
# shellcheck disable=SC2016 # the backticks are Markdown's
type_at c "$(grep -F 'To discard the data' docs/setup.md | grep -oP '`\Kredis-cli[^`]*')"
type_at c 'if redis-raft init c --from /srv/copy; then false; fi'
type_at c "$(advised chown) && redis-raft init c --from /srv/copy"
[ "$(on c 'redis-raft cli GET the-secret-key')" = the-secret-value ]
type_at c 'echo "maxmemmory 1" >>/etc/redis/raft.conf; systemctl stop redis-server; if redis-raft init c; then false; fi'
grep -q maxmemmory <<<"$said"
type_at c "$lines"
type_at a "$(block docs/tls.md /CN=ca)"
# shellcheck disable=SC2016 # the machine's shell expands it
fill='editor() { sed -Ei "s/THIS_HOST/$(ip -o -4 addr show eth0 | grep -oP "inet \K[\d.]+")/; s/HOST_/10.97.0./g; s/PASSWORD/secret/
    s/NAME/trial/; s/^# (port |tls-|raft.tls-)/\1/" "$1"; }'
for host in "${hosts[@]}"; do
    [ "$host" = a ] || on a 'tar -c ca.crt node.crt node.key' | on "$host" 'tar -x'
    type_at "$host" "$(block docs/tls.md 'install -o root')"
done
for host in a b c; do type_at "$host" "$fill; $(block docs/install.md raft.conf.example | grep -v 'apt install')"; done
by_hand="REDISCLI_AUTH=secret $product-cli -e --tls --cacert ca.crt --cert node.crt --key node.key"
type_at a "$by_hand RAFT.CLUSTER INIT"
eventually on a "$by_hand RAFT.STATUS | grep 'Healthy: 3 voters'"
type_at a "$by_hand $(grep -o "ACL SETUSER.*" packaging/gateway.conf | sed s/PASSWORD/secret/)"
type_at app "systemctl start redis-server; $fill; $(block docs/gateway.md gateway.conf.example | grep -v RAFT.HEALTH)"
eventually on app "REDISCLI_AUTH=secret $product-cli -e -p 6390 RAFT.HEALTH"
[ "$(on app "REDISCLI_AUTH=secret $product-cli -p 6390 INCR visits; $product-cli DBSIZE" | xargs)" = "1 0" ]

echo "== Without systemd"
halt RTMIN+4 "${hosts[@]}"
install_machine "$IMAGE" a
cp "$package" "$machines/a/opt/"
systemd-nspawn --quiet --directory "$machines/a" --network-namespace-path /run/netns/a --register=no --keep-unit --pipe \
    --resolv-conf=off --as-pid2 bash -eo pipefail -c "apt install $product-server /opt/*.deb >/dev/null 2>&1
    runuser -u $product -- $product-server /etc/$product/$product.conf; until $product-cli -e PING; do sleep 0.1; done
    redis-raft init localhost; redis-raft token --gateway | redis-raft gateway | tee url
    $product-cli -e -u \$(cat url) INCR visits; [ \$(ps -o user= -C $product-server | uniq) = $product ]"

echo "passed: the program counted to $last, and $captured bytes of traffic show no password, key or value"
