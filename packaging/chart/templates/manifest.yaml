{{- /*
The manifests for use without Helm, which scripts/lint/chart.sh renders. No cluster has this API, so no release has them.
They are applied over running clusters of every release: names, labels and claims cannot change, and an argument must not
turn anything on that programs see.
*/ -}}
{{- if .Capabilities.APIVersions.Has "redis-raft/manifest" }}
{{- $name := include "raft.name" . }}
{{- $values := .Values }}
{{- $hasWitness := $values.witness.enabled }}
{{- $seeds := list }}
{{- range until (int $values.replicas) }}{{ $seeds = append $seeds (printf "%s-%d.%s:6379" $name . $name) }}{{ end }}
{{- if $hasWitness }}{{ $seeds = append $seeds (printf "%s-witness-0.%s:6379" $name $name) }}{{ end }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
spec:
  clusterIP: None
  # Nodes must find each other in order to become ready.
  publishNotReadyAddresses: true
  selector: {app: {{ $name }}}
  ports:
    {{- include "raft.ports" . | nindent 4 }}
---
apiVersion: v1
kind: Service
metadata:
  name: redis
spec:
  {{- if $hasWitness }}
  # A witness forwards no command.
  {{- end }}
  selector: {app: {{ $name }}{{ if $hasWitness }}, role: data{{ end }}}
  ports:
    - {name: redis, port: 6379}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: {{ $name }}}
{{- range $role := ternary (list "data" "witness") (list "data") $hasWitness }}
{{- $hasData := eq $role "data" }}
{{- $labels := printf "{app: %s%s}" $name (ternary (print ", role: " $role) "" $hasWitness) }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}{{ ternary "" "-witness" $hasData }}
spec:
  serviceName: {{ $name }}
  replicas: {{ ternary $values.replicas 1 $hasData }}
  {{- if $hasData }}
  # After a stop of all pods, none becomes ready alone.
  podManagementPolicy: Parallel
  {{- end }}
  selector:
    matchLabels: {{ $labels }}
  template:
    metadata:
      labels: {{ $labels }}
    spec:
      securityContext:
        {{- omit $values.podSecurityContext "runAsUser" "runAsGroup" | toYaml | nindent 8 }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: {{ $name }}}
      containers:
        - name: redis
          image: {{ include "raft.image" $ }}
          securityContext:
            {{- omit $values.securityContext "readOnlyRootFilesystem" | toYaml | nindent 12 }}
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: REDISCLI_AUTH
              valueFrom: {secretKeyRef: {name: {{ $name }}, key: password}}
          # The probes have a user of this pod alone, so they go on when another pod starts with a new password.
          args: [
            "--requirepass", "$(REDISCLI_AUTH)",
            "--raft.cluster-password", "$(REDISCLI_AUTH)",
            "--raft.local-user", "raft-pod",
            "--user", "raft-pod", "on", ">$(REDISCLI_AUTH)", "-@all", "+raft.health",
            "--raft.addr", "$(POD).{{ $name }}.$(NAMESPACE).svc:6379",
            "--raft.seeds", {{ join "," $seeds | quote }},
            "--raft.cluster-name", "{{ $name }}.$(NAMESPACE)",
            "--raft.replace-lost-nodes", "yes",
            {{- if $hasData }}
            "--raft.follower-proxy", {{ get $values.config "raft.follower-proxy" | include "raft.word" | quote }},
            "--raft.replication-port", "6380",
            {{- else }}
            "--raft.witness", "yes",
            {{- end }}
            "--raft.election-timeout", {{ get $values.config "raft.election-timeout" | include "raft.word" | quote }}]
          {{- include "raft.probes" (list `"redis-cli", "-e", "--user", "raft-pod"` 2) | nindent 10 }}
          volumeMounts:
            - {name: data, mountPath: /data}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: {{ $values.persistence.size }}}
{{- end }}
{{- end }}
