#!/bin/bash
# containers.sh ROOT WORK sandbox|compose: runs the image that scripts/lib/images.sh has unpacked to ROOT, without an engine.
# Each container has the image's root, read-only, its user, and a network of its own. A connection to a container's address
# stands for one to a published port. scripts/checks/try-package.sh runs this in new namespaces, which end all processes.
set -Eeuo pipefail
root="$1" work="$2"
trap 'echo "failed in line $LINENO: $BASH_COMMAND"; tail -n 20 "$work"/*.log' ERR
declare -A addresses=() pids=()

mount -t tmpfs none /run
ip link add containers up address 02:00:00:00:00:01 type bridge
ip addr add 10.79.0.1/24 dev containers
echo 127.0.0.1 localhost >"$work/hosts"
user="$(jq -r .OCIv1.config.User "$root.json")"
mapfile -t environment < <(jq -r '.OCIv1.config.Env[]' "$root.json")
as_user=(setpriv --reuid "${user%:*}" --regid "${user#*:}" --clear-groups --no-new-privs --bounding-set=-all)

# create NAME
create() {
    addresses[$1]="10.79.0.$((${#addresses[@]} + 2))"
    ip netns add "$1"
    ip link add "$1" up master containers type veth peer name eth0 netns "$1"
    printf '%s\n' "link set lo up" "addr add ${addresses[$1]}/24 dev eth0" "link set eth0 up" | ip -netns "$1" -batch -
    echo "${addresses[$1]} $1" >>"$work/hosts"
    install -d -o "${user%:*}" "$work/$1"
}

# start NAME COMMAND ..: as the first process of the container.
start() {
    rm -f "$work/started"
    nsenter --net="/run/netns/$1" bwrap --ro-bind "$root" / --proc /proc --dev /dev --perms 1777 --tmpfs /tmp \
        --ro-bind "$work/hosts" /etc/hosts --bind "$work/$1" /data --chdir /data --unshare-pid --as-pid-1 --info-fd 3 \
        env -i "${environment[@]}" "${as_user[@]}" "${@:2}" >>"$work/$1.log" 2>&1 3>"$work/started" &
    eventually grep -qs '}' "$work/started"
    pids[$1]="$(jq '."child-pid"' "$work/started")"
    # Until the container has its own root, a command would run in this machine's.
    eventually test "/proc/${pids[$1]}/root" -ef "$root"
}

# inside NAME COMMAND ..
inside() {
    nsenter --target "${pids[$1]}" --mount --net --pid --root --wd env -i "${environment[@]}" "${as_user[@]}" "${@:2}"
}

eventually() {
    local end=$((SECONDS + 120))
    until "$@" >/dev/null 2>&1; do
        ((SECONDS < end)) || "$@"
        sleep 0.2
    done
}

# The command of docs/sandbox.md. A client of the host counts on one connection, which any error would end.
try_sandbox() {
    local action counted
    create sandbox
    start sandbox redis-raft-sandbox start --foreground --bind 0.0.0.0
    eventually grep -q 'is ready' "$work/sandbox.log"
    redis-cli -e -h "${addresses[sandbox]}" -p 6400 -r -1 -i 0.01 INCR counter >"$work/client.log" 2>&1 &
    for action in kill-leader resume hand-over pause resume; do
        inside sandbox redis-raft-sandbox "$action"
        counted="$(wc -l <"$work/client.log")"
        eventually grep -qx "$((counted + 20))" "$work/client.log"
    done
    kill "$!"
    awk '$0 != NR { exit 1 }' "$work/client.log"
    kill -TERM "${pids[sandbox]}"
    eventually grep -q 'is stopped' "$work/sandbox.log"
}

# WORK/compose.json is the output of `docker compose config`, which still has the escaped dollar signs.
try_compose() {
    local services service leader count=0 health
    mapfile -t services < <(jq -r '.services | keys[]' "$work/compose.json")
    words() { jq -r --arg name "$1" ".services[\$name] | $2 | gsub(\"[$][$]\"; \"$\")" "$work/compose.json"; }
    mapfile -t -O "${#environment[@]}" environment < <(words "${services[0]}" '.environment | to_entries[] | "\(.key)=\(.value)"')
    mapfile -t health < <(words "${services[0]}" '.healthcheck.test[1:][]')
    up() {
        local command
        mapfile -t command < <(words "$1" '(.entrypoint + .command)[]')
        start "$1" "${command[@]}"
    }
    # count_at SERVICE ..
    count_at() {
        local name
        for name in "$@"; do eventually inside "$name" "${health[@]}"; done
        for name in "$@"; do
            count=$((count + 1))
            [ "$(REDISCLI_AUTH="$REDIS_PASSWORD" redis-cli -h "${addresses[$name]}" INCR counter)" = "$count" ]
        done
    }

    for service in "${services[@]}"; do create "$service"; done
    for service in "${services[@]}"; do up "$service"; done
    count_at "${services[@]}"
    for service in "${services[@]}"; do
        if inside "$service" redis-cli -e RAFT.HEALTH LEADER; then leader="$service"; fi
    done
    kill -KILL "${pids[$leader]}"
    for service in "${services[@]}"; do [ "$service" = "$leader" ] || count_at "$service"; done
    up "$leader"
    count_at "${services[@]}"

    kill -TERM "${pids[@]}"
    wait
    for service in "${services[@]}"; do up "$service"; done
    count_at "${services[@]}"

    # With another REDIS_PASSWORD, `docker compose up` replaces all containers.
    local former="$REDIS_PASSWORD"
    kill -TERM "${pids[@]}"
    wait
    REDIS_PASSWORD="another one" && environment+=("REDISCLI_AUTH=$REDIS_PASSWORD")
    for service in "${services[@]}"; do up "$service"; done
    count_at "${services[@]}"
    for service in "${services[@]}"; do
        [[ "$(redis-cli -h "${addresses[$service]}" AUTH "$former")" = WRONGPASS* ]]
    done
    inside "$leader" redis-cli RAFT.STATUS
}

"try_$3"
