{{- /* Refuses values that values.schema.json cannot judge. It renders nothing. */ -}}
{{- $replicas := int .Values.replicas -}}
{{- $voters := add $replicas (ternary 1 0 .Values.witness.enabled) -}}
{{- if lt $replicas 1 -}}
{{- fail "replicas is 0, so there is no majority. To stop all pods for a while, use kubectl scale" -}}
{{- else if and .Values.witness.enabled (eq $replicas 1) -}}
{{- fail "one replica and a witness have no majority after any failure: set replicas to 2" -}}
{{- else if eq $voters 2 -}}
{{- fail "two replicas have no majority after any failure or restart: set replicas to 3, or witness.enabled to true" -}}
{{- else if eq (mod $voters 2) 0 -}}
{{- fail (printf "%d voters have no majority when they split in halves, and survive no more failures than %d: set replicas to %d or %d" $voters (sub $voters 1) (sub $replicas 1) (add1 $replicas)) -}}
{{- end -}}

{{- with dig "limits" "memory" "" (.Values.resources | default dict) -}}
{{- $limit := include "raft.bytes" . | int64 -}}
{{- if lt $limit 201326592 -}}
{{- fail (printf "resources.limits.memory is %v, and a node needs 192Mi at least" .) -}}
{{- else if gt (include "raft.maxmemory" $ | int64) (sub $limit 134217728) -}}
{{- fail (printf "config.maxmemory must stay 128Mi below resources.limits.memory (%v), or the kernel kills the server" .) -}}
{{- end -}}
{{- end -}}

{{- $owned := dict
  "^(requirepass|aclfile|user|raft\\.(cluster-(user|password.*)|local-user))$" "use auth"
  "^(tls-(port|auth-clients|replication|cluster|(cert|key|ca-cert)-file)|raft\\.tls-enabled)$" "use tls"
  "^raft\\.backup-" "use backups"
  "^raft\\.witness$" "use witness.enabled"
  "^raft\\.(voter|priority)$" "all pods would have the same value"
  "^raft\\.group-" "use group"
  "^loadmodule$" "use modules"
  "^(appendonly|save|cluster-enabled|replicaof|slaveof|raft\\.persist)$" "the log on the volume keeps the data"
  "^(port|bind|dir|dbfilename|daemonize|include|unixsocket.*)$" "the chart's scripts depend on it"
  "^raft\\.(addr|peer-.*|id|seeds|bootstrap|cluster-name|replace-lost-nodes|share-config|log-filename|replication-port)$" "the chart forms the cluster"
-}}
{{- range $name, $_ := .Values.config -}}
{{- range $pattern, $advice := $owned -}}
{{- if regexMatch $pattern $name }}{{ fail (printf "config.%s cannot be set: %s" $name $advice) }}{{ end -}}
{{- end -}}
{{- end -}}

{{- /* Options of a remote may contain access keys. So a remote with options is refused, and no error shows the value. */ -}}
{{- $remote := "^[A-Za-z0-9_][A-Za-z0-9_.-]*:/?[^/\\s]\\S*$" -}}
{{- $from := .Values.restore.from | default "" -}}
{{- $to := include "raft.copyTo" . -}}
{{- $interval := include "raft.copyInterval" . | int -}}
{{- if not (or (regexMatch "^(/.*|https?://.+)?$" $from) (regexMatch $remote $from)) -}}
{{- fail "restore.from is an absolute path, an https:// address, or a remote of rclone.conf such as store:bucket/redis" -}}
{{- else if and $to (not (regexMatch $remote $to)) -}}
{{- fail "backups.copy.to is a remote of rclone.conf and a path, such as store:bucket/redis" -}}
{{- else if and (or $to (regexMatch $remote $from)) (not (include "raft.rcloneSecret" .)) -}}
{{- fail "an object store needs rclone.existingSecret, a Secret with the key rclone.conf" -}}
{{- else if and $to (not .Values.backups.enabled) -}}
{{- fail "backups.copy.to needs backups.enabled" -}}
{{- else if or (lt $interval 1) (lt (include "raft.copyMaxLag" . | int) (mul 2 $interval)) -}}
{{- fail "backups.copy.interval must be 1s at least, and half of backups.copy.maxLag at most" -}}
{{- end -}}

{{- if and .Values.restore.until (not (or (hasPrefix "/" $from) (regexMatch $remote $from))) -}}
{{- fail "restore.until needs a directory of backups as restore.from" -}}
{{- else if and (or .Values.auth.existingSecret .Values.auth.usersSecret .Values.auth.gatewaySecret) (not .Values.auth.enabled) -}}
{{- fail "auth.existingSecret, auth.usersSecret and auth.gatewaySecret need auth.enabled" -}}
{{- else if eq (.Values.auth.gatewaySecret | default "") (include "raft.secret" .) -}}
{{- fail "auth.gatewaySecret names the Secret of the administrator's password: give gateways a Secret of their own" -}}
{{- else if and .Values.tls.authClients (not .Values.tls.existingSecret) -}}
{{- fail "tls.authClients needs tls.existingSecret" -}}
{{- else if and (or .Values.metrics.serviceMonitor.enabled .Values.metrics.dashboard.enabled) (not .Values.metrics.enabled) -}}
{{- fail "metrics.serviceMonitor and metrics.dashboard need metrics.enabled" -}}
{{- else if and .Values.metrics.rules.enabled (not .Values.metrics.serviceMonitor.enabled) -}}
{{- fail "metrics.rules need metrics.serviceMonitor.enabled, which names the job that they look at" -}}
{{- end -}}

{{- with .Values.restore.point -}}
{{- if not (regexMatch "^[0-9]{8}T[0-9]{6}Z-[0-9a-f]{8}$" .) -}}
{{- fail (printf "restore.point is %q: write the name of a restore point, such as 20261231T071926Z-5f0c22a1" .) -}}
{{- else if not (or (hasPrefix "/" $from) (regexMatch $remote $from)) -}}
{{- fail "restore.point needs a directory of backups as restore.from" -}}
{{- else if $.Values.restore.until -}}
{{- fail "restore.point and restore.until both name a moment: set only one" -}}
{{- else if not $.Values.group.name -}}
{{- fail "restore.point needs group.name, as only groups have restore points" -}}
{{- end -}}
{{- end -}}

{{- range .Values.group.seeds -}}
{{- if not (regexMatch "^[^\\s,/]+:[0-9]+$" .) -}}
{{- fail (printf "group.seeds has %q: write each as host:port, such as redis:6379" .) -}}
{{- else if not $.Values.group.name -}}
{{- fail "group.seeds needs group.name" -}}
{{- else if and $.Values.auth.enabled (not $.Values.auth.existingSecret) -}}
{{- fail "all groups have one password: set auth.existingSecret to the Secret of the first group" -}}
{{- else if or $.Values.auth.usersSecret $.Values.auth.gatewaySecret -}}
{{- fail "all groups have the users of the first one: set auth.usersSecret and auth.gatewaySecret only in the release without group.seeds" -}}
{{- end -}}
{{- end -}}
{{- if and .Values.group.name (get .Values.config "maxmemory-policy" | toString | lower | hasPrefix "allkeys") -}}
{{- fail "an allkeys policy would evict a group's map of slots: set config.maxmemory-policy to noeviction or a volatile one" -}}
{{- end -}}

{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "raft.name" .) -}}
{{- $annotations := .metadata.annotations | default dict -}}
{{- if and .spec.replicas (ne (get $annotations "redis-raft/tls") (empty $.Values.tls.existingSecret | not | toString)) -}}
{{- fail (printf "pods with and without TLS cannot form a majority. Stop all first: kubectl scale statefulset --replicas 0 -n %s -l app.kubernetes.io/instance=%s" $.Release.Namespace $.Release.Name) -}}
{{- else if ne (get $annotations "redis-raft/domain") (include "raft.domain" $) -}}
{{- fail (printf "the members know each other in %s: clusterDomain cannot change" (get $annotations "redis-raft/domain")) -}}
{{- end -}}
{{- end -}}
