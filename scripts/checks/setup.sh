#!/usr/bin/env bash
# scripts/checks/setup.sh PACKAGE [valkey]: plays a year on machines with systemd, by the lines of the README and the manual.
# A counter and a Celery work through a gateway, while all machines upgrade and reboot at once, all nodes are replaced, the
# authority changes, and all nodes are lost and come back from an S3 server. It also follows the way by hand. With
# FORMER_PACKAGE, the .deb of scripts/build/released-package.sh, the last release sets the cluster up.
# PACKAGE is the .deb of scripts/package.sh. The machines have Debian 12 and Redis, or Debian 13 and Valkey. It needs root.
set -Eeuo pipefail
[ -f "${1:-}" ] || { echo "usage: $0 PACKAGE [valkey]" >&2 && exit 2; }
package="$(realpath "$1")" product="${2:-redis}" script="$(realpath "$0")"
[ -z "${FORMER_PACKAGE:-}" ] || FORMER_PACKAGE="$(realpath "$FORMER_PACKAGE")"
. "$(dirname "${BASH_SOURCE[0]}")/../lib/prepare.sh"
. scripts/lib/images.sh
. scripts/lib/machines.sh
. scripts/checks/setup/programs.sh
. scripts/checks/setup/disaster.sh
need systemd-nspawn:systemd-container tcpdump:tcpdump pgrep:procps pip:python3-pip
hosts=(a b c app d e f g h i)

if [ -z "${MACHINES:-}" ]; then
    suite=bookworm
    [ "$product" = redis ] || suite=trixie
    IMAGE="$(prepare_image "$suite" "$product-server" python3 rclone jq prometheus-redis-exporter curl)"
    fetch_celery
    fetch_store
    machines="$(mktemp -d "$images/machines.XXXXXX")"
    trap 'remove_control_groups "${hosts[@]}"; rm -rf "$machines"' EXIT
    # The end of the namespaces ends every machine.
    IMAGE="$IMAGE" MACHINES="$machines" timeout 3600 unshare --net --mount --pid --fork --kill-child --mount-proc \
        "$script" "$package" "$product"
    exit
fi
machines="$MACHINES" token="" url=""
trap 'echo "failed in line $LINENO: $BASH_COMMAND" >&2; tail -n 8 "$machines"/*/var/log/"$product"/*.log >&2' ERR

# The timers need three minutes to change the authority.
eventually() {
    local end=$((SECONDS + 300))
    until "$@" >/dev/null 2>&1; do
        ((SECONDS < end)) || "$@"
        sleep 0.5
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
    for host in "${@:2}"; do install_machine "$IMAGE" "$host"; done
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

# trusts_only AUTHORITY HOST ..: a gateway also trusts its own certificate.
trusts_only() {
    local host
    for host in "${@:2}"; do
        [ "$(on "$host" "cat /etc/redis-raft/*ca.crt; cat /etc/redis-raft/gateway.pem 2>/dev/null || true" |
            sed -n '/BEGIN CERT/{n;p}' | sort | uniq -u)" = "$1" ] || return 1
    done
}

# Prints the first line of the newest authority that this node trusts.
authority_of() {
    sed -n '/BEGIN CERT/{n;p}' "$machines/$1/etc/redis-raft/ca.crt" | tail -1
}

# runs_what_is_installed HOST UNIT
runs_what_is_installed() {
    on "$1" "process=/proc/\$(systemctl show --value -p MainPID $2); [ \$process/exe -ef /usr/bin/$product-server ]
        grep -q 'libredisraft.so\$' \$process/maps"
}

echo "== The README's lines"
make_network "${hosts[@]}"
start_fresh "${FORMER_PACKAGE:-$package}" a b c app
tcpdump --relinquish-privileges root --interface switch --packet-buffered -w - >"$machines/capture" 2>"$machines/tcpdump.log" &
capture=$!
eventually grep listening "$machines/tcpdump.log"
follow README.md 'redis-raft init'
[ "$(tail -1 <<<"$said")" = 1 ]
eventually is_healthy a
[ "$(on app "$product-cli DBSIZE")" = 0 ] # Debian's own server has got nothing
type_at app 'redis-raft gateway TOKEN'
type_at app "$(advised 'systemctl disable')"
type_at a 'redis-raft init a b c'
type_at a "$(advised maxmemory)"
on app 'redis-raft cli -e SET the-secret-key the-secret-value'
start_programs

if [ -n "${FORMER_PACKAGE:-}" ]; then
    echo "== The upgrade from the last release"
    give "$package" a b c app
    at_once "$(block docs/upgrading.md 'redis-raft_*.deb')" a b c app
    is_healthy a
    watch_for_errors
    at_once "$(block docs/upgrading.md 'redis-raft update')" a b c
    for host in a b c; do runs_what_is_installed "$host" "$product-server"; done
    has_seen_no_error
    type_at app "$(block docs/upgrading.md 'redis-raft update')"
    eventually is_healthy a
    type_at a 'redis-raft status'
    type_at a "$(advised RAFT.ROTATE_SECRET)"
    has_lost_no_job
fi
[ "$(on b "stat -c '%U:%G %a' /etc/$product/raft.conf /etc/redis-raft/{ca.key,node.pem}" | xargs)" = \
    "$product:$product 640 root:root 600 root:$product 640" ]
on b 'redis-raft cli -e RAFT.BACKUP NOW && ls /usr/share/man/man1/redis-raft{,-join}.1.gz /usr/share/bash-completion/completions/redis-raft'

echo "== The leader is killed, and certificates, passwords and another program's user change"
watch_for_errors
for host in a b c; do
    if on "$host" 'redis-raft cli -e RAFT.HEALTH LEADER' >/dev/null 2>&1; then leader="$host"; fi
done
on "$leader" "kill -9 \$(systemctl show --value -p MainPID $product-server)"
goes_on_counting
eventually is_healthy "$leader"
for line in renew password 'user add billing --prefix billing:' 'user remove billing' status; do
    at_once "redis-raft $line" a b c
done
has_seen_no_error

echo "== All nodes upgrade at once, and take the package's redis.conf"
upgrades=("rm /etc/redis/redis.conf; apt install --reinstall -o Dpkg::Options::=--force-confmiss $product-server $product-tools"
    'apt install --reinstall ./redis-raft_*.deb')
for line in "${upgrades[@]}"; do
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

echo "== All machines upgrade at once, and the package stays under a running server"
for line in "${upgrades[@]}"; do
    at_once "$line" a b c app
    runs_what_is_installed app "$product-server@gateway"
    eventually is_healthy a
    has_lost_no_job
    has_seen_no_error
done
# The former gateways end when their programs have left.
on app 'systemctl restart count producer worker; systemctl start redis-raft-renew'
eventually on app "[ \$(pgrep -cf '^\S*$product-server 127.0.0.[0-9]*:6390') = 1 ]"
has_lost_no_job
for host in a app; do
    type_at "$host" 'if apt remove redis-raft; then false; fi; redis-raft --version'
    grep -q 'would not start again' <<<"$said"
done

echo "== All machines lose their power"
on app 'systemctl stop worker' # A job that Celery has popped would die with its worker.
halt KILL a b c app
start a b c app
eventually is_healthy a
has_lost_no_job

echo "== A new machine takes the place of the first"
watch_for_errors
halt KILL a
start_fresh "$package" a
type_at b 'redis-raft token'
type_at a 'apt install ./redis-raft_*.deb && redis-raft join TOKEN'
eventually is_healthy a
has_seen_no_error

echo "== A majority is lost"
on c 'redis-raft cli -e CONFIG REWRITE; redis-raft cli -e RAFT.BACKUP NOW; cp -r /var/lib/*-backups /srv/copy'
on app 'systemctl stop count producer worker' # The remaining node may lack the last writes.
at_once 'redis-raft stop --now; rm -rf /var/lib/redis/*; systemctl start redis-server' a b
eventually on c '{ redis-raft status || true; } | grep "redis-raft recover"'
type_at c 'redis-raft recover'
at_once "$(advised recover)" a b c
eventually is_healthy a
on app 'systemctl start count producer worker'
has_lost_no_job

echo "== The backups go to an S3 server"
turn_backups_on c

echo "== Machines with other addresses replace all nodes"
start_fresh "$package" d e f
watch_for_errors
for pair in a:d b:e c:f; do
    old="${pair%:*}" new="${pair#*:}"
    type_at c 'redis-raft token'
    type_at "$new" "apt install ./redis-raft_*.deb && redis-raft join TOKEN --address $new"
    type_at "$new" "redis-raft remove $old"
    eventually is_healthy "$new"
    type_at "$old" "redis-raft cli -h $new PING"
    [[ $said != *PONG* ]]
done
halt RTMIN+4 a b c
eventually trusts_only "$(authority_of f)" d e f app
has_seen_no_error

echo "== The authority changes, and the gateway's machine reboots"
turn_monitoring_on d e f
former="$(authority_of d)"
at_once "$(block docs/certificates.md 'renew --authority' | cut -d '$' -f 2)" d e f
for _ in 1 2 3; do at_once 'systemctl start redis-raft-renew' d e f app; done
[ "$(authority_of d)" != "$former" ]
eventually trusts_only "$(authority_of d)" d e f app
has_seen_no_error
reboot_in_order app
eventually has_booted app
has_lost_no_job
is_monitored d e f

echo "== The traffic between the machines"
on app 'echo the-control >/dev/udp/d/9'
eventually grep -q the-control "$machines/capture"
kill "$capture"
secrets="$(sed -n 's/^raft.cluster-password //p' "$machines"/{e,app}/etc/"$product"/*.conf; grep -oE '[0-9a-f]{32}' "$machines/app/etc/jobs.url")"
[ "$(wc -l <<<"$secrets")" = 3 ]
if grep -aoF -e "$secrets" -e the-counted-key -e the-secret -e INCR -e AUTH "$machines/capture"; then false; fi
captured="$(stat -c %s "$machines/capture")"

undo_a_flush d
survive_disasters

echo "== What the programs have seen"
has_lost_no_job
on app 'systemctl disable --now count producer worker'
last="$(has_lost_no_count)"
(($(on app 'redis-raft cli GET the-counted-key') >= last))
[ "$(on app 'redis-raft cli GET the-secret-key')" = the-secret-value ]
halt KILL g h i

echo "== Start again, and go the way by hand, with TLS"
hosts=(a b c app)
start a b c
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
type_at a "$(block docs/tls.md /CN=app | grep -v PING)"
on a 'tar -c ca.crt app.crt app.key' | on app 'tar -x'
type_at app "$(block docs/tls.md 'install -o root' | sed s/node/app/g)"
for host in a b c; do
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

echo "passed: the program counted to $last, Celery did $(lines_in jobs-saved) jobs, and $captured bytes of traffic show no password, key or value"
