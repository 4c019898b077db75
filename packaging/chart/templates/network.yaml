apiVersion: v1
kind: Service
{{ include "raft.metadata" (list . "") }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "raft.selector" . | nindent 4 }}
    app.kubernetes.io/component: data
  ports:
    - {name: redis, port: 6379}
    {{- if eq .Values.service.type "ClusterIP" }}
    - {name: replication, port: 6380}
    {{- end }}
---
apiVersion: v1
kind: Service
{{ include "raft.metadata" (list . "-headless") }}
    app.kubernetes.io/component: headless
spec:
  clusterIP: None
  # Nodes must find each other in order to become ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "raft.selector" . | nindent 4 }}
  ports:
    {{- include "raft.ports" . | nindent 4 }}
    {{- if .Values.metrics.enabled }}
    - {name: metrics, port: 9121}
    {{- end }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "raft.metadata" (list . "") }}
spec:
  podSelector:
    matchLabels: {{- include "raft.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{- include "raft.selector" . | nindent 14 }}
      ports: [{port: 6379}, {port: 16379}]
    {{- /* A rule with an empty `from` would admit everybody. */}}
    {{- with .Values.networkPolicy.clients }}
    - from: {{- toYaml . | nindent 8 }}
      ports: [{port: 6379}, {port: 6380}]
    {{- end }}
    {{- if and .Values.group.name .Values.networkPolicy.groups }}
    - from: {{- toYaml .Values.networkPolicy.groups | nindent 8 }}
      ports: [{port: 6379}]
    {{- end }}
    {{- if and .Values.metrics.enabled .Values.networkPolicy.monitoring }}
    - from: {{- toYaml .Values.networkPolicy.monitoring | nindent 8 }}
      ports: [{port: 9121}]
    {{- end }}
{{- end }}
