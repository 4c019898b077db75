{{- $name := include "raft.name" . -}}
apiVersion: v1
kind: ServiceAccount
{{ include "raft.metadata" (list . "") }}
  {{- with .Values.serviceAccountAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ include "raft.metadata" (list . "") }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ $name }}, {{ $name }}-witness]
    verbs: [get]
  - apiGroups: [""]
    resources: [pods]
    resourceNames: [{{ range until 9 }}{{ $name }}-{{ . }}, {{ end }}{{ $name }}-witness-0]
    verbs: [get]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ $name }}-record]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ include "raft.metadata" (list . "") }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace | quote }}}
