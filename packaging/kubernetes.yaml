# Rendered from packaging/chart/templates/manifest.yaml by UPDATE=1 scripts/lint/chart.sh.
# Create the cluster once, when the pods run, as docs/kubernetes.md says under "Without Helm".
# No argument here creates one, so pods that miss their volumes wait instead of serving an empty dataset.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: redis-raft
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: redis-raft}
---
apiVersion: v1
kind: Service
metadata:
  name: redis-raft
spec:
  clusterIP: None
  # Nodes must find each other in order to become ready.
  publishNotReadyAddresses: true
  selector: {app: redis-raft}
  ports:
    - {name: redis, port: 6379}
    - {name: replication, port: 6380}
    - {name: peers, port: 16379}
---
apiVersion: v1
kind: Service
metadata:
  name: redis
spec:
  selector: {app: redis-raft}
  ports:
    - {name: redis, port: 6379}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: redis-raft
spec:
  serviceName: redis-raft
  replicas: 3
  # After a stop of all pods, none becomes ready alone.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: redis-raft}
  template:
    metadata:
      labels: {app: redis-raft}
    spec:
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: redis-raft}
      containers:
        - name: redis
          image: redis-raft:0.6.0
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: REDISCLI_AUTH
              valueFrom: {secretKeyRef: {name: redis-raft, key: password}}
          # The probes have a user of this pod alone, so they go on when another pod starts with a new password.
          args: [
            "--requirepass", "$(REDISCLI_AUTH)",
            "--raft.cluster-password", "$(REDISCLI_AUTH)",
            "--raft.local-user", "raft-pod",
            "--user", "raft-pod", "on", ">$(REDISCLI_AUTH)", "-@all", "+raft.health",
            "--raft.addr", "$(POD).redis-raft.$(NAMESPACE).svc:6379",
            "--raft.seeds", "redis-raft-0.redis-raft:6379,redis-raft-1.redis-raft:6379,redis-raft-2.redis-raft:6379",
            "--raft.cluster-name", "redis-raft.$(NAMESPACE)",
            "--raft.replace-lost-nodes", "yes",
            "--raft.follower-proxy", "yes",
            "--raft.replication-port", "6380",
            "--raft.election-timeout", "1000"]
          # A node answers once it has checked its log.
          startupProbe:
            exec: {command: ["redis-cli", "-e", "--user", "raft-pod", "RAFT.HEALTH", "LIVE"]}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 900
          livenessProbe:
            exec: {command: ["redis-cli", "-e", "--user", "raft-pod", "RAFT.HEALTH", "LIVE"]}
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            exec: {command: ["redis-cli", "-e", "--user", "raft-pod", "RAFT.HEALTH", "READY"]}
            periodSeconds: 2
            timeoutSeconds: 2
          volumeMounts:
            - {name: data, mountPath: /data}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
