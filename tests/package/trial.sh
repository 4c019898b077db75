#!/bin/bash
# Runs inside a clean Debian (scripts/try-package.sh): installs the package as docs/install.md says, lets three of Debian's
# units form a cluster, kills the leader, restarts each node, and takes a backup.
exec >/opt/trial.log 2>&1
set -euo pipefail
trap 'echo "failed in line $LINENO: $BASH_COMMAND"; tail -n 20 /var/log/redis/*; journalctl -n 30' ERR
export REDISCLI_AUTH=secret

apt-get install -y -qq /opt/redis-raft_*.deb >/dev/null
dpkg --install /opt/redis-raft-dbgsym_* >/dev/null
version="$(dpkg-query --show --showformat '${source:Upstream-Version}' redis-raft)"
[ "$(raftlog-tool --version)" = "raftlog-tool $version" ]
ls /usr/share/man/man1/raftlog-tool{,-export}.1.gz /usr/share/bash-completion/completions/raftlog-tool >/dev/null

hosts=(127.0.0.11 127.0.0.12 127.0.0.13) units=(redis-server redis-server@b redis-server@c)
example() {
    sed "s/THIS_HOST/$1/; s/PASSWORD/secret/; s/NAME/trial/; s/HOST_/127.0.0.1/g" /usr/share/redis-raft/raft.conf.example
}
# The three "machines" share 127.0.0.1 and a directory here.
for node in 1 2; do
    name="${units[node]#*@}"
    { cat /etc/redis/redis.conf; example "${hosts[node]}"; } >"/etc/redis/redis-$name.conf"
    printf '%s\n' "bind ${hosts[node]}" "raft.log-filename raftlog-$name" "logfile /var/log/redis/$name.log" \
        "pidfile /run/redis-$name/redis-server.pid" >>"/etc/redis/redis-$name.conf"
done
install -o redis -g redis -m 640 <(example "${hosts[0]}") /etc/redis/raft.conf
echo 'include /etc/redis/raft.conf' >>/etc/redis/redis.conf

all_ready() {
    for host in "${hosts[@]}"; do
        timeout 90 sh -c "until redis-cli -e -h $host RAFT.HEALTH >/dev/null 2>&1; do sleep 0.2; done"
    done
}
cli() { redis-cli -e -c -h "${hosts[0]}" "$@"; }

systemctl restart "${units[@]}"
for unit in "${units[@]}"; do [ "$(systemctl show --value -p TimeoutStartUSec "$unit")" = infinity ]; done
cli RAFT.CLUSTER INIT
all_ready
cli INFO raft | grep "raft_version:$version"
cli INFO server | grep redis_version
cli -r 97 INCR counter >/dev/null
for host in "${hosts[@]}"; do redis-cli -e -h "$host" INCR counter; done # each node forwards

for node in 0 1 2; do
    if redis-cli -e -h "${hosts[node]}" RAFT.HEALTH LEADER; then leader="$node"; fi
done
kill -9 "$(systemctl show --value -p MainPID "${units[leader]}")"
while redis-cli -e -h "${hosts[leader]}" PING >/dev/null 2>&1; do :; done
all_ready
for unit in "${units[@]}"; do
    systemctl restart "$unit"
    all_ready
done
[ "$(cli INCR counter)" = 101 ]

cli -p 6380 --rdb /opt/backup.rdb
redis-check-rdb /opt/backup.rdb | grep -E 'raft-(entry|time)'
cli RAFT.BACKUP NOW
raftlog-tool backups --verify /var/lib/redis-backups
raftlog-tool verify --deep /var/lib/redis/raftlog
systemctl stop "${units[@]}"
apt-get purge -y -qq redis-raft >/dev/null
[ -e /var/lib/redis/raftlog/META ]
echo passed
