{{- with .Values.metrics.serviceMonitor }}
{{- if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
{{ include "raft.metadata" (list $ "") }}
    {{- with .labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels:
      {{- include "raft.selector" $ | nindent 6 }}
      app.kubernetes.io/component: headless
  endpoints:
    - port: metrics
      interval: {{ .interval }}
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ include "raft.job" $ | quote }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- end }}

{{- with .Values.metrics.rules }}
{{- if .enabled }}
{{- /* Every series is narrowed to this release, or two releases would raise each alert twice. */}}
{{- $rules := $.Files.Get "monitoring/alerts.yml" | fromYaml }}
{{- $series := printf "${1}{job=%q}" (include "raft.job" $) }}
{{- range $group := $rules.groups }}
{{- $kept := list }}
{{- range $group.rules }}
{{- $expr := .expr | replace "{job=~\"redis-raft.*\"}" "" }}
{{- $_ := set . "expr" (regexReplaceAll "\\b(redis_\\w+|up)\\b" $expr $series | replace "}{" ",") }}
{{- $_ := set .labels "namespace" $.Release.Namespace }}
{{- /* A gateway in a pod leaves with that pod, and has a probe of its own. */}}
{{- if ne .alert "RaftGatewayMissing" }}{{ $kept = append $kept . }}{{ end }}
{{- end }}
{{- $_ := set $group "rules" $kept }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
{{ include "raft.metadata" (list $ "") }}
    {{- with .labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec: {{- toYaml $rules | nindent 2 }}
{{- end }}
{{- end }}

{{- with .Values.metrics.dashboard }}
{{- if .enabled }}
---
apiVersion: v1
kind: ConfigMap
{{ include "raft.metadata" (list $ "-dashboard") }}
    {{- with .labels }}{{ toYaml . | nindent 4 }}{{ end }}
data:
  redis-raft.json: {{ $.Files.Get "monitoring/dashboard.json" | quote }}
{{- end }}
{{- end }}
