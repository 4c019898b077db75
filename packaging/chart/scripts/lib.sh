# shellcheck shell=bash
# What the scripts of a pod share. The chart sets NAME (of the StatefulSet), DOMAIN (of the pods), POD and NAMESPACE.
: "${NAME:?}" "${DOMAIN:?}" "${POD:?}" "${NAMESPACE:?}"

# The pod's own user, whose password never leaves the pod. It works whatever the log says about users.
readonly OWN_USER=raft-pod
# The user as which a pod joins, and asks the others how they are.
readonly PEER_USER=raft-peer
# The exporter's user, which is the pod's own too. Its port needs no password, so this user reads no key.
readonly EXPORTER_USER=raft-exporter
readonly RUN=/run/raft ACCOUNT=/var/run/secrets/kubernetes.io/serviceaccount
# The only directory that the exporter sees. It exists only in a pod that has an exporter.
readonly EXPORTER=/run/raft-exporter

has_exporter() {
    [ -d $EXPORTER ]
}

# shellcheck disable=SC2034
if has_exporter; then socket=$EXPORTER/redis.sock; else socket=$RUN/redis.sock; fi

tls=()
[ ! -e /etc/raft-tls ] || tls=(--tls --cacert /etc/raft-tls/ca.crt --cert /etc/raft-tls/tls.crt --key /etc/raft-tls/tls.key)

# say TOPIC TEXT: logs the text, unless it is the last one of that topic. An empty one only ends the topic.
declare -A said
say() {
    [ -z "$2" ] || [ "${said[$1]:-}" = "$2" ] || printf '%(%F %T)T %s\n' -1 "$2"
    said[$1]=$2
}

cli() {
    REDISCLI_AUTH=$(<$RUN/password) redis-cli -e "${tls[@]}" --user $OWN_USER "$@"
}

# secret_text FILE: the text as the module reads it, without a byte order mark and the line ends after it.
secret_text() {
    local text
    text=$(<"$1") || return
    while [[ $text = $'\xef\xbb\xbf'* ]]; do text=${text#$'\xef\xbb\xbf'}; done
    while [[ $text = *[$'\r\n'] ]]; do text=${text%[$'\r\n']}; done
    printf %s "$text"
}

peer_password() {
    if [ -e /etc/raft-auth/password ]; then secret_text /etc/raft-auth/password; else echo none; fi
}

# ask POD COMMAND..
ask() {
    REDISCLI_AUTH=$(peer_password) timeout 5 redis-cli -e "${tls[@]}" --user "$PEER_USER" -h "$1.$DOMAIN" "${@:2}"
}

# read_info POD: fills `info` with INFO raft of this pod or another one, without the prefix raft_.
declare -A info
read_info() {
    local text name value
    if [ "$1" = "$POD" ]; then text=$(cli RAFT.INFO 2>&1); else text=$(ask "$1" RAFT.INFO 2>&1); fi || return
    info=()
    while IFS=: read -r name value; do
        [[ $name != raft_* ]] || info[${name#raft_}]=${value%$'\r'}
    done <<<"$text"
    [ -n "${info[state]:-}" ]
}

is_witness_pod() {
    [ "$POD" = "$NAME-witness-0" ]
}

has_leader() {
    [ "${info[leader_id]:-0}" -gt 0 ]
}

# The pods of this release that `info` names as members.
members() {
    local i
    for ((i = 0; i < ${info[num_nodes]:-0}; i++)); do
        [[ ${info[node$i]:-} =~ (^|,)addr=([^.,]+)\.([^,]+) && ${BASH_REMATCH[3]} = "$DOMAIN" ]] || continue
        echo "${BASH_REMATCH[2]}"
    done
}

# The rules of a user for the passwords in the Secret of `auth`.
password_rules() {
    [ -e /etc/raft-auth ] || { echo nopass && return; }
    rules_of_secret /etc/raft-auth || { echo "the Secret has no key 'password', or it is empty" >&2 && return 1; }
}

# rules_of_secret DIRECTORY: the rules for the passwords of this Secret. Fails if it has no password. Each also holds with
# its file's byte order mark or CR, because a client may get it from the same Secret as it is.
rules_of_secret() {
    local file password
    [ -e "$1/password" ] && [ -n "$(secret_text "$1/password")" ] || return
    for file in "$1"/{password,previous-password}; do
        [ -e "$file" ] && password=$(secret_text "$file") && [ -n "$password" ] || continue
        hash_rule "$password"
        [ "$password" = "$(<"$file")" ] || hash_rule "$(<"$file")"
    done
}

hash_rule() {
    local hash
    hash=$(printf %s "$1" | sha256sum)
    printf '#%s ' "${hash%% *}"
}

is_group() {
    grep -q '^raft.group-name ' /etc/raft/node.conf
}

# The rights of $PEER_USER, as whom groups also call each other.
peer_rules() {
    printf '+raft.node +raft.info'
    ! is_group || printf ' +raft.%s' group slots step changes users
}

# acl_file USERS: the chart's users, and these lines, which may define `default`.
acl_file() {
    local passwords
    passwords=$(password_rules) || return
    grep -Eq '^\s*user default( |$)' <<<"$1" || echo "user default on ${passwords% } ~* &* +@all"
    echo "user $PEER_USER on ${passwords% } $(peer_rules)"
    echo "user $OWN_USER on >$(<$RUN/password) ~* &* +@all"
    # CONFIG GET would show passwords, and SLOWLOG GET keys and values.
    ! has_exporter ||
        echo "user $EXPORTER_USER on >$(<$RUN/exporter) +ping +info +client|setname +cluster|info +latency|latest +latency|histogram +slowlog|len"
    echo "$1"
}

# api [OPTION..] PATH..: asks Kubernetes. A refusal is an object too, with a `code`.
api() {
    local host=$KUBERNETES_SERVICE_HOST
    [[ $host != *:* ]] || host="[$host]"
    curl --silent --show-error --fail-early --max-time 5 --noproxy '*' --cacert $ACCOUNT/ca.crt --header @- \
        "${@/#\//https://$host:$KUBERNETES_SERVICE_PORT/}" <<<"Authorization: Bearer $(<$ACCOUNT/token)"
}

# Sets `replicas` and `witnesses`, and `is_rolled_out`. No replicas means that the release is paused or being deleted.
read_sizes() {
    local sets=/apis/apps/v1/namespaces/$NAMESPACE/statefulsets answer
    answer=$(api "$sets/$NAME" "$sets/$NAME-witness") && answer=$(jq -rs '
        def size: if .code == 404 or .metadata.deletionTimestamp then 0 else .spec.replicas // error(.message) end;
        if .[0].code | IN(401, 403, 404) then "0 0 false" else
            (.[0] | .status.observedGeneration == .metadata.generation and .status.currentRevision == .status.updateRevision)
            as $is_rolled_out | "\(.[0] | size) \(.[1] | size) \($is_rolled_out)"
        end' <<<"$answer") || return
    # shellcheck disable=SC2034
    read -r replicas witnesses is_rolled_out <<<"$answer"
}

wanted_pods() {
    local i
    for ((i = 0; i < replicas; i++)); do echo "$NAME-$i"; done
    for ((i = 0; i < witnesses; i++)); do echo "$NAME-witness-$i"; done
}

# The members that a StatefulSet has given up.
surplus_members() {
    [ "$replicas" = 0 ] || members | grep -vxFf <(wanted_pods) || true
}

# Sets `founded`, the id of the first cluster of this release, `abandoned`, those that a recovery has replaced, and
# `founder`, the pod that is to found it. `record` has all keys, as JSON.
read_record() {
    local answer
    answer=$(api "/api/v1/namespaces/$NAMESPACE/configmaps/$NAME-record") &&
        record=$(jq -ec 'if .code then error(.message) else .data // {} end' <<<"$answer") || return
    answer=$(jq -r --arg first "$NAME-0" '"\(.founded // ""):\(.abandoned // ""):\(.founder // $first)"' <<<"$record")
    # shellcheck disable=SC2034
    IFS=: read -r founded abandoned founder <<<"$answer"
}

# write_record KEY VALUE
write_record() {
    api --fail --request PATCH --header 'Content-Type: application/merge-patch+json' --data "{\"data\":{\"$1\":\"$2\"}}" \
        "/api/v1/namespaces/$NAMESPACE/configmaps/$NAME-record" >/dev/null
}
