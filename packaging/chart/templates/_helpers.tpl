{{/* Short enough for the suffix -witness and the hash that Kubernetes adds in a label. */}}
{{- define "raft.name" -}}
{{- $name := ternary .Release.Name (printf "%s-%s" .Release.Name .Chart.Name) (contains "redis" .Release.Name) -}}
{{- .Values.fullnameOverride | default $name | replace "." "-" | trunc 44 | trimSuffix "-" -}}
{{- end -}}

{{- define "raft.domain" -}}
{{ include "raft.name" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "raft.selector" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "raft.labels" -}}
{{ include "raft.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- with .Values.commonLabels }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/* Takes the root and a suffix of the name. The labels come last, so that the caller can add some. */}}
{{- define "raft.metadata" -}}
{{- $root := first . -}}
metadata:
  name: {{ include "raft.name" $root }}{{ last . }}
  namespace: {{ $root.Release.Namespace | quote }}
  labels:
    {{- include "raft.labels" $root | nindent 4 }}
{{- end -}}

{{- define "raft.image" -}}
{{- with .Values.image -}}
{{ .repository }}:{{ .tag | default $.Chart.AppVersion }}{{ with .digest }}@{{ . }}{{ end }}
{{- end -}}
{{- end -}}

{{- define "raft.ports" -}}
- {name: redis, port: 6379}
- {name: replication, port: 6380}
- {name: peers, port: 16379}
{{- end -}}

{{/* Takes the words that start redis-cli, and the seconds between two questions whether the node is ready. */}}
{{- define "raft.probes" -}}
# A node answers once it has checked its log.
startupProbe:
  exec: {command: [{{ first . }}, "RAFT.HEALTH", "LIVE"]}
  periodSeconds: 2
  timeoutSeconds: 5
  failureThreshold: 900
livenessProbe:
  exec: {command: [{{ first . }}, "RAFT.HEALTH", "LIVE"]}
  timeoutSeconds: 10
  failureThreshold: 6
readinessProbe:
  exec: {command: [{{ first . }}, "RAFT.HEALTH", "READY"]}
  periodSeconds: {{ last . }}
  timeoutSeconds: {{ last . }}
{{- end -}}

{{- define "raft.secret" -}}
{{ .Values.auth.existingSecret | default (include "raft.name" .) }}
{{- end -}}

{{/* The bytes of a size as Kubernetes or Redis writes it. */}}
{{- define "raft.bytes" -}}
{{- $size := include "raft.word" . | lower -}}
{{- $units := dict "" 1 "k" 1e3 "m" 1e6 "g" 1e9 "t" 1e12 "ki" 1024 "mi" 1048576 "gi" 1073741824 "ti" 1099511627776 -}}
{{- if not (regexMatch "^[0-9]+(\\.[0-9]+)?([kmgt][ib]?)?$" $size) -}}
{{- fail (printf "%s is no size: write it like 512Mi or 4Gi" (toString .)) -}}
{{- end -}}
{{- mulf (regexFind "^[0-9.]+" $size) (get $units (regexFind "[a-z]*$" $size | replace "b" "i")) | int64 -}}
{{- end -}}

{{/* A value as the server reads it. YAML makes `yes` a boolean, and a large number 1e+06. */}}
{{- define "raft.word" -}}
{{- if kindIs "bool" . }}{{ ternary "yes" "no" . }}{{ else if kindIs "string" . }}{{ . }}{{ else }}{{ toJson . }}{{ end -}}
{{- end -}}

{{- define "raft.maxmemory" -}}
{{- if hasKey .Values.config "maxmemory" -}}
{{ include "raft.bytes" .Values.config.maxmemory }}
{{- else -}}
{{- $limit := dig "limits" "memory" "" (.Values.resources | default dict) -}}
{{- $limit = required "maxmemory follows from resources.limits.memory: set that, or config.maxmemory" $limit -}}
{{ div (mul (sub (include "raft.bytes" $limit) 134217728) 6) 10 }}
{{- end -}}
{{- end -}}

{{/* The settings that belong to the cluster, as in docs/shared-settings.md. The leader's steward sets them. */}}
{{- define "raft.sharedNames" -}}
maxmemory maxmemory-policy maxmemory-samples notify-keyspace-events proto-max-bulk-len acl-pubsub-default
raft.election-timeout raft.request-timeout raft.quorum-reads raft.read-lease raft.read-lease-ms raft.follower-proxy
raft.once-retention-ms raft.once-max-size raft.sentinel-name raft.sentinel-clients raft.leader-wait-ms
raft.digest-interval raft.log-max-file-size raft.log-keep-size
{{- end -}}

{{- define "raft.shared" -}}
maxmemory {{ include "raft.maxmemory" . }}
{{- range $name, $value := omit .Values.config "maxmemory" }}
{{- if has $name (regexSplit "\\s" (include "raft.sharedNames" $) -1) }}
{{ $name }} {{ include "raft.word" $value }}
{{- end }}
{{- end }}
{{ end -}}

{{/* The pods restart when this changes. scripts/start adds what depends on the pod. */}}
{{- define "raft.nodeConf" -}}
{{- if .Values.tls.existingSecret -}}
port 0
tls-port 6379
tls-cert-file /etc/raft-tls/tls.crt
tls-key-file /etc/raft-tls/tls.key
tls-ca-cert-file /etc/raft-tls/ca.crt
tls-auth-clients {{ ternary "yes" "no" .Values.tls.authClients }}
raft.tls-enabled yes
{{ end -}}
{{- if .Values.auth.enabled -}}
raft.cluster-password-file /etc/raft-auth/password
{{ else -}}
protected-mode no
raft.cluster-password none
{{ end -}}
raft.cluster-name {{ include "raft.name" . }}.{{ .Release.Namespace }}
raft.replace-lost-nodes yes
raft.share-config yes
raft.join-timeout 20s
{{- with .Values.group.name }}
raft.group-name {{ . }}
{{- end }}
{{- with .Values.group.seeds }}
raft.group-seeds {{ join "," . }}
{{- end }}
{{- range .Values.modules }}
loadmodule {{ . }}
{{- end }}
{{- range $name, $value := .Values.config }}
{{- if not (has $name (regexSplit "\\s" (include "raft.sharedNames" $) -1)) }}
{{ $name }} {{ include "raft.word" $value | quote }}
{{- end }}
{{- end }}
{{ end -}}

{{/* The label `job` of this release's metrics. The dashboard looks for this prefix. */}}
{{- define "raft.job" -}}
redis-raft/{{ .Release.Namespace }}/{{ include "raft.name" . }}
{{- end -}}
