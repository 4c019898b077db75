#!/bin/bash
# Runs inside a clean Debian (scripts/checks/try-package.sh), where three of Debian's units form a cluster. /opt/trial has the
# server, redis or valkey, and what to try:
#   install     installs the package as docs/install.md says, kills the leader, restarts each node, and takes a backup
#   upgrades    upgrades from the package in /opt/released/, and goes back to it
exec >/opt/trial.log 2>&1
set -Eeuo pipefail
read -r server part </opt/trial
trap 'echo "failed in line $LINENO: $BASH_COMMAND"; tail -n 20 /var/log/$server/*; journalctl -n 30' ERR
export REDISCLI_AUTH=secret DEBIAN_FRONTEND=noninteractive

hosts=(127.0.0.11 127.0.0.12 127.0.0.13) units=("$server-server" "$server-server@b" "$server-server@c")
shipped=/usr/share/redis-raft etc="/etc/$server"
cp "$etc/$server.conf" /opt/stock.conf

# at HOST COMMAND ..
at() { "$server-cli" -e -h "$@"; }
cli() { at "${hosts[0]}" -c "$@"; }

# configure EXAMPLE: the three "machines" share 127.0.0.1 and a directory here.
configure() {
    local node name
    for node in 0 1 2; do
        sed "s/THIS_HOST/${hosts[node]}/; s/PASSWORD/secret/; s/NAME/trial/; s/HOST_/127.0.0.1/g" "$1" >"/opt/raft-$node.conf"
    done
    for node in 1 2; do
        name="${units[node]#*@}"
        cat /opt/stock.conf "/opt/raft-$node.conf" >"$etc/$server-$name.conf"
        printf '%s\n' "bind ${hosts[node]}" "raft.log-filename raftlog-$name" "logfile /var/log/$server/$name.log" \
            "pidfile /run/$server-$name/$server-server.pid" >>"$etc/$server-$name.conf"
    done
    install -o "$server" -g "$server" -m 640 /opt/raft-0.conf "$etc/raft.conf"
    { cat /opt/stock.conf && echo "include $etc/raft.conf"; } >"$etc/$server.conf"
}

all_ready() {
    local host
    for host in "${hosts[@]}"; do
        timeout 90 sh -c "until $server-cli -e -h $host RAFT.HEALTH >/dev/null 2>&1; do sleep 0.2; done"
    done
}

# restart_each VERSION
restart_each() {
    local node
    for node in 0 1 2; do
        systemctl restart "${units[node]}"
        all_ready
        at "${hosts[node]}" INFO raft | grep "raft_version:$1"
    done
}

installed_version() {
    dpkg-query --show --showformat '${source:Upstream-Version}' redis-raft
}

try_install() {
    local version example=raft.conf.example host node leader unit
    [ "$server" = redis ] || example=raft-valkey.conf.example
    apt-get install -y -qq /opt/redis-raft_*.deb >/dev/null
    dpkg --install /opt/redis-raft-dbgsym_* >/dev/null
    version="$(installed_version)"
    [ "$(raftlog-tool --version)" = "raftlog-tool $version" ]
    ls /usr/share/man/man1/raftlog-tool{,-export}.1.gz /usr/share/bash-completion/completions/{raftlog-tool,redis-raft-sandbox} >/dev/null

    # Debian's own server runs meanwhile, as it does after `apt install`.
    setpriv --reuid nobody --regid nogroup --clear-groups env -u REDISCLI_AUTH CLI="$server-cli" /opt/failover.sh

    configure "$shipped/$example"
    systemctl restart "${units[@]}"
    for unit in "${units[@]}"; do [ "$(systemctl show --value -p TimeoutStartUSec "$unit")" = infinity ]; done
    cli RAFT.CLUSTER INIT
    all_ready
    cli INFO server | grep "${server}_version"
    cli -r 97 INCR counter >/dev/null
    for host in "${hosts[@]}"; do at "$host" INCR counter; done # each node forwards

    for node in 0 1 2; do
        if at "${hosts[node]}" RAFT.HEALTH LEADER; then leader="$node"; fi
    done
    kill -9 "$(systemctl show --value -p MainPID "${units[leader]}")"
    while at "${hosts[leader]}" PING >/dev/null 2>&1; do :; done
    all_ready
    restart_each "$version"
    [ "$(cli INCR counter)" = 101 ]

    cli -p 6380 --rdb /opt/backup.rdb
    "$server-check-rdb" /opt/backup.rdb | grep -E 'raft-(entry|time)'
    cli RAFT.BACKUP NOW
    raftlog-tool backups --verify "/var/lib/$server-backups"
    raftlog-tool verify --deep "/var/lib/$server/raftlog"
    systemctl stop "${units[@]}"
    apt-get purge -y -qq redis-raft >/dev/null
    [ -e "/var/lib/$server/raftlog/META" ]
}

# The settings and users of each node, and whether it forwards.
seen_by_programs() {
    local host
    for host in "${hosts[@]}"; do
        # The module sets these by the node's role.
        at "$host" CONFIG GET '*' | paste - - | grep -Ev '^(replicaof|slaveof|repl-backlog-size)\s' |
            sed "s/^/$host /"
        at "$host" ACL LIST | sed "s/^/$host /"
    done
    echo "$(for host in "${hosts[@]}"; do at "$host" GET counter 2>&1 || true; done | grep -c MOVED) nodes redirect"
}

# try_upgrade PACKAGE
try_upgrade() {
    local former pids
    dpkg --install "$1" >/dev/null
    former="$(installed_version)"
    configure "$shipped/raft.conf.example"
    systemctl restart "${units[@]}"
    cli RAFT.CLUSTER INIT
    all_ready
    cli -r 100 INCR counter >/dev/null
    seen_by_programs | sort >/opt/before
    grep -qx '0 nodes redirect' /opt/before
    pids="$(systemctl show -p MainPID "${units[@]}")"

    apt-get install -y -qq /opt/redis-raft_*.deb >/dev/null
    [ "$(cli INCR counter)" = 101 ]
    [ "$(systemctl show -p MainPID "${units[@]}")" = "$pids" ]
    restart_each "$(installed_version)"
    seen_by_programs | sort >/opt/after
    # Settings that the former release does not have are new lines. The others must be the same.
    if comm -23 /opt/before /opt/after | grep . || comm -13 /opt/before /opt/after | grep -v '^127\S* \S*'$'\t'; then false; fi
    [ -z "$(dpkg --verify redis-raft)" ]

    dpkg --install "$1" >/dev/null
    restart_each "$former"
    [ "$(cli INCR counter)" = 102 ]

    systemctl stop "${units[@]}"
    apt-get install -y -qq /opt/redis-raft_*.deb >/dev/null
    apt-get purge -y -qq redis-raft >/dev/null
    [ ! -e "$shipped" ]
    rm -rf "/var/lib/$server"{,-backups}/*
    echo "upgraded from $former, and went back"
}

case "$part" in
install) try_install ;;
upgrades) try_upgrade /opt/released/*.deb ;;
esac
echo passed
