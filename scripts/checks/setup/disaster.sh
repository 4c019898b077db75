# shellcheck shell=bash
# shellcheck disable=SC2154 # setup.sh sets $machines, $package, $product and $said
# The acts on monitoring, on an undo, and on the copy of the backups in a real S3 server. setup.sh sources this file.

store_address=10.97.0.254 store_key=key-of-the-trial

# The machines' network has no way out, so this runs before it is made.
fetch_store() {
    [ -x target/seaweedfs/bin/weed ] || scripts/lib/from-conda.sh "$PWD/target/seaweedfs" seaweedfs=4
}

# SeaweedFS listens on the switch, and ends with the namespaces. Its parts also talk over sockets with fixed names in /tmp,
# so it gets its own /tmp. Otherwise the stores of two runs would use each other's parts.
start_store() {
    mkdir "$machines/store"
    ip addr add "$store_address/24" dev switch
    printf '{"identities": [{"name": "trial", "credentials": [{"accessKey": "trial", "secretKey": "%s"}], "actions": ["Admin"]}]}' \
        "$store_key" >"$machines/store.json"
    bwrap --dev-bind / / --tmpfs /tmp --bind "$PWD" "$PWD" --clearenv \
        target/seaweedfs/bin/weed -logtostderr server -dir="$machines/store" -ip=127.0.0.1 -ip.bind=127.0.0.1 \
        -master.telemetry=false -master.volumeSizeLimitMB=64 -volume.max=32 -s3 -s3.config="$machines/store.json" \
        -s3.ip.bind="$store_address" >"$machines/store.log" 2>&1 &
}

# line_of PAGE TEXT: prints the one line of that page's commands that has the text, without its prompt.
line_of() {
    block "$@" | grep -F -- "$2" | sed -E 's/^ *([a-z]*\$ |> )?//'
}

give_remote() {
    type_at "$1" "$(block docs/copy-backups.md 'rclone config create store' |
        sed "s,https://s3.example.com,http://$store_address:8333,; s/=KEY/=trial/; s/=SECRET/=$store_key/") >/dev/null"
}

# field_of HOST NAME
field_of() {
    on "$1" 'redis-raft cli INFO raft' | tr -d '\r' | sed -n "s/^raft_$2://p"
}

# has_copied_since SECOND HOST
has_copied_since() {
    (($(field_of "$2" backup_copy_time) > $1))
}

# turn_backups_on HOST: only that machine ever gets the store's keys from the operator.
turn_backups_on() {
    start_store
    give_remote "$1"
    eventually on "$1" 'echo trial | rclone rcat --low-level-retries 1 store:trial/trial'
    type_at "$1" "$(line_of docs/copy-backups.md 'backup --to')"
    grep '^raft-backup-' <<<"$said" >"$machines/secret"
    eventually has_copied_since 0 "$1"
    # The cluster chooses the configuration of rclone, so that must not run as root.
    [ "$(on "$1" 'stat -c %U /var/lib/*-backups/copy.status')" = "$product" ]
}

# has_metric HOST LINE: asks on that machine, as the metrics name commands and errors, which the traffic must not show.
has_metric() {
    on "$1" "curl -s http://$1:9121/metrics | grep -x '$2' >/dev/null"
}

# turn_monitoring_on HOST ..
turn_monitoring_on() {
    at_once 'apt install curl' "$@"
    at_once "$(block docs/monitoring.md 'redis-raft monitor' | sed 's/^ *a\$ //')" "$@"
    is_monitored "$@"
}

is_monitored() {
    local host
    for host in "$@"; do eventually has_metric "$host" 'redis_cluster_raft_gateways 1'; done
}

# Jobs wait in the queue when it is flushed, and the producer goes on.
undo_a_flush() {
    echo "== A flush is undone, and the jobs of the queue come back"
    on app 'systemctl stop count worker'
    eventually has_lines jobs-saved $(($(lines_in jobs-saved) + 10))
    type_at "$1" 'redis-raft cli -e FLUSHALL'
    eventually has_lines jobs-saved $(($(lines_in jobs-saved) + 3))
    type_at "$1" "redis-raft cli -e $(line_of docs/restore.md 'KEEP-LATER BESIDE')"
    type_at "$1" "redis-raft cli -e $(tail -1 <<<"$said")"
    type_at "$1" "redis-raft cli -e $(line_of docs/restore.md LMOVE)"
    on app 'systemctl start count worker'
    has_lost_no_job
}

# lose_nodes HOST ..: they lose their power with jobs in the queue, once a timer has copied those.
lose_nodes() {
    on app 'systemctl stop worker'
    eventually has_lines jobs-saved $(($(lines_in jobs-saved) + 10))
    on app 'systemctl stop count producer'
    # A write reaches the node's backups within a few seconds.
    eventually has_copied_since $((EPOCHSECONDS + 5)) "$1"
    halt KILL "$@"
}

# restore_on HOST ..: the store has the folders of several clusters, so the operator picks the latest.
restore_on() {
    local line
    give_remote "$1"
    on "$1" 'cat >secret' <"$machines/secret"
    line="$(line_of docs/copy-backups.md --from | sed "s/a b c/$*/")"
    type_at "$1" "if $line; then false; fi"
    type_at "$1" "${line/store:bucket\/redis/$(advised 'last upload' | awk 'END { print $1 }')}"
    grep -q 'last saved at 20' <<<"$said"
    at_once 'redis-raft join TOKEN' "${@:2}"
    eventually is_healthy "$1"
}

programs_go_on() {
    on app 'systemctl start count producer worker'
    has_lost_no_job
    goes_on_counting
}

# The nodes d, e and f have joined after `backup --to`, and have changed the authority since. At the end g, h and i run.
survive_disasters() {
    local host
    echo "== All nodes are lost, and machines with other addresses come back from the S3 server"
    for host in d e f; do eventually has_copied_since 0 "$host"; done
    start_fresh "$package" g h i
    at_once 'apt install ./redis-raft_*.deb' g h i
    lose_nodes d e f
    restore_on g h i
    type_at g 'redis-raft token --gateway'
    type_at app 'redis-raft gateway TOKEN'
    programs_go_on

    echo "== They are lost again, and the gateway finds their names by itself"
    turn_monitoring_on h
    lose_nodes i
    at_once 'redis-raft reset --yes' g h
    on h '! systemctl is-active prometheus-redis-exporter && ! systemctl is-active redis-raft-backup.timer'
    start_fresh "$package" i
    type_at i 'apt install ./redis-raft_*.deb'
    restore_on i g h
    programs_go_on
}
