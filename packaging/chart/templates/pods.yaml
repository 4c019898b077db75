{{- define "raft.container" -}}
image: {{ include "raft.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext: {{- toYaml .Values.securityContext | nindent 2 }}
env:
  - {name: NAME, value: {{ include "raft.name" . | quote }}}
  - {name: DOMAIN, value: {{ include "raft.domain" . | quote }}}
  - {name: NAMESPACE, value: {{ .Release.Namespace | quote }}}
  - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
  - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
  - {name: LC_COLLATE, value: C}
volumeMounts:
  - {name: data, mountPath: /data}
  - {name: run, mountPath: /run/raft}
  - {name: tmp, mountPath: /tmp}
  - {name: scripts, mountPath: /raft}
  - {name: config, mountPath: /etc/raft}
  {{- if .Values.auth.enabled }}
  - {name: auth, mountPath: /etc/raft-auth}
  {{- end }}
  {{- if .Values.tls.existingSecret }}
  - {name: tls, mountPath: /etc/raft-tls}
  {{- end }}
  {{- if .Values.metrics.enabled }}
  - {name: exporter, mountPath: /run/raft-exporter}
  {{- end }}
{{- end -}}

{{- define "raft.dataMounts" -}}
{{- if .Values.backups.enabled }}
- {name: backups, mountPath: /backups}
{{- end }}
{{- with .Values.extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- define "raft.claim" -}}
{{- $volume := last . -}}
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata: {name: {{ first . }}}
  spec:
    accessModes: [ReadWriteOnce]
    resources: {requests: {storage: {{ $volume.size | quote }}}}
    {{- with $volume.storageClass }}
    storageClassName: {{ . | quote }}
    {{- end }}
{{- end -}}

{{- $name := include "raft.name" . -}}
{{- $values := .Values -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "raft.metadata" (list . "") }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "raft.selector" . | nindent 6 }}

{{- range $component := ternary (list "data" "witness") (list "data") $values.witness.enabled }}
{{- $hasData := eq $component "data" }}
{{- $own := ternary $values $values.witness $hasData }}
{{- $hasBackups := and $hasData $values.backups.enabled }}
{{- $rcloneSecret := and $hasData (include "raft.rcloneSecret" $) }}
---
apiVersion: apps/v1
kind: StatefulSet
{{ include "raft.metadata" (list $ (ternary "" "-witness" $hasData)) }}
    app.kubernetes.io/component: {{ $component }}
  annotations:
    redis-raft/tls: {{ empty $values.tls.existingSecret | not | quote }}
    redis-raft/domain: {{ include "raft.domain" $ }}
spec:
  serviceName: {{ $name }}-headless
  replicas: {{ ternary $values.replicas 1 $hasData }}
  # After a stop of all pods, none becomes ready alone.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "raft.selector" $ | nindent 6 }}
      app.kubernetes.io/component: {{ $component }}
  template:
    metadata:
      labels:
        {{- include "raft.selector" $ | nindent 8 }}
        app.kubernetes.io/component: {{ $component }}
        {{- with merge (dict) $values.podLabels $values.commonLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      annotations:
        kubectl.kubernetes.io/default-container: redis
        cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: run,tmp{{ if $values.metrics.enabled }},exporter{{ end }}
        checksum/config: {{ print (include "raft.nodeConf" $) ($.Files.Glob "scripts/*").AsConfig | sha256sum }}
        {{- with $values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ int $values.terminationGracePeriodSeconds }}
      securityContext: {{- toYaml $values.podSecurityContext | nindent 8 }}
      {{- with $values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ . | quote }}
        {{- end }}
      {{- end }}
      {{- with $values.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      {{- with $own.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $own.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- $all := dict "matchLabels" (include "raft.selector" $ | fromYaml) }}
      {{- $apart := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $all }}
      affinity:
        {{- with $own.nodeAffinity }}
        nodeAffinity: {{- toYaml . | nindent 10 }}
        {{- end }}
        podAntiAffinity:
          {{- if eq $values.placement.hosts "required" }}
          requiredDuringSchedulingIgnoredDuringExecution: {{- list $apart | toYaml | nindent 12 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: {{- toYaml $apart | nindent 16 }}
          {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          labelSelector: {{- toYaml $all | nindent 12 }}
          {{- if eq $values.placement.zones "required" }}
          whenUnsatisfiable: DoNotSchedule
          minDomains: 3
          # Pods on the machines of the other StatefulSet count too.
          nodeAffinityPolicy: Ignore
          {{- else }}
          whenUnsatisfiable: ScheduleAnyway
          {{- end }}
      initContainers:
        - name: prepare
          command: [/raft/prepare]
          resources: {{- toYaml $own.resources | nindent 12 }}
          terminationMessagePolicy: FallbackToLogsOnError
          {{- include "raft.container" $ | nindent 10 }}
            - {name: account, mountPath: /var/run/secrets/kubernetes.io/serviceaccount}
            {{- if $hasData }}{{ include "raft.dataMounts" $ | trim | nindent 12 }}{{ end }}
            {{- if $rcloneSecret }}
            - {name: rclone, mountPath: /etc/rclone}
            {{- end }}
      containers:
        - name: redis
          command: [/raft/start]
          {{- if $hasBackups }}
          args:
            - --raft.backup-dir
            - /backups
            - --raft.backup-interval
            - {{ $values.backups.interval | quote }}
            - --raft.backup-retention
            - {{ $values.backups.retention | quote }}
          {{- end }}
          ports:
            - {name: redis, containerPort: 6379}
            - {name: replication, containerPort: 6380}
            - {name: peers, containerPort: 16379}
          resources: {{- toYaml $own.resources | nindent 12 }}
          terminationMessagePolicy: FallbackToLogsOnError
          {{- include "raft.probes" (list `"/raft/cli"` 3) | nindent 10 }}
          lifecycle:
            preStop: {exec: {command: [/raft/stop, server]}}
          {{- include "raft.container" $ | nindent 10 }}
            {{- if $hasData }}{{ include "raft.dataMounts" $ | trim | nindent 12 }}{{ end }}
        - name: steward
          command: [/raft/steward]
          resources: {{- toYaml $values.steward.resources | nindent 12 }}
          lifecycle:
            preStop: {exec: {command: [/raft/stop, steward, {{ sub $values.terminationGracePeriodSeconds 20 | quote }}]}}
          {{- include "raft.container" $ | nindent 10 }}
            - {name: account, mountPath: /var/run/secrets/kubernetes.io/serviceaccount}
            {{- if $values.auth.usersSecret }}
            - {name: users, mountPath: /etc/raft-users}
            {{- end }}
            {{- if $values.auth.gatewaySecret }}
            - {name: gateway, mountPath: /etc/raft-gateway}
            {{- end }}
        {{- if $values.metrics.enabled }}
        - name: exporter
          image: {{ $values.metrics.image | quote }}
          env:
            - {name: REDIS_ADDR, value: "unix:///run/raft-exporter/redis.sock"}
            - {name: REDIS_USER, value: raft-exporter}
            - {name: REDIS_PASSWORD_FILE, value: /run/raft-exporter/passwords.json}
            # Through /scrape, any caller could make the exporter read keys of a server that needs no password.
            - {name: REDIS_EXPORTER_DISABLE_SCRAPE_ENDPOINT, value: "true"}
          ports:
            - {name: metrics, containerPort: 9121}
          resources: {{- toYaml $values.metrics.resources | nindent 12 }}
          securityContext: {{- toYaml $values.securityContext | nindent 12 }}
          volumeMounts:
            - {name: exporter, mountPath: /run/raft-exporter, readOnly: true}
        {{- end }}
        {{- if and $hasBackups (include "raft.copyTo" $) }}{{ include "raft.copier" $ | nindent 8 }}{{ end }}
        {{- if and $hasData $values.sidecars }}{{ toYaml $values.sidecars | nindent 8 }}{{ end }}
      volumes:
        - {name: run, emptyDir: {medium: Memory, sizeLimit: 32Mi}}
        - {name: tmp, emptyDir: {}}
        - {name: scripts, configMap: {name: {{ $name }}-scripts, defaultMode: 365}}
        - {name: config, configMap: {name: {{ $name }}-config}}
        - name: account
          projected:
            sources:
              - serviceAccountToken: {path: token}
              - configMap: {name: kube-root-ca.crt}
        {{- if $values.auth.enabled }}
        - {name: auth, secret: {secretName: {{ include "raft.secret" $ | quote }}}}
        {{- end }}
        {{- with $values.auth.usersSecret }}
        - {name: users, secret: {secretName: {{ . | quote }}}}
        {{- end }}
        {{- with $values.auth.gatewaySecret }}
        - {name: gateway, secret: {secretName: {{ . | quote }}, optional: true}}
        {{- end }}
        {{- if $values.metrics.enabled }}
        - {name: exporter, emptyDir: {medium: Memory, sizeLimit: 1Mi}}
        {{- end }}
        {{- with $values.tls.existingSecret }}
        - {name: tls, secret: {secretName: {{ . | quote }}}}
        {{- end }}
        {{- with $rcloneSecret }}
        # Without this Secret the copy fails, but the server starts.
        - {name: rclone, secret: {secretName: {{ . | quote }}, optional: true}}
        {{- end }}
        {{- if and $hasBackups $values.backups.existingClaim }}
        - {name: backups, persistentVolumeClaim: {claimName: {{ $values.backups.existingClaim | quote }}}}
        {{- end }}
        {{- if and $hasData $values.extraVolumes }}{{ toYaml $values.extraVolumes | nindent 8 }}{{ end }}
  volumeClaimTemplates:
    {{- include "raft.claim" (list "data" $values.persistence) | nindent 4 }}
    {{- if and $hasBackups (not $values.backups.existingClaim) }}
    {{- include "raft.claim" (list "backups" $values.backups) | nindent 4 }}
    {{- end }}
{{- end }}
