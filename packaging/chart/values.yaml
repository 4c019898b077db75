# docs/kubernetes.md explains the tasks. values.schema.json refuses names that are not here.

# The pods with data. With the witness their number must be odd: 3 survive one failure, 5 two, and 1 none.
replicas: 3

# Built by packaging/Containerfile, which chooses the server and its version.
image:
  repository: redis-raft
  # Empty: the chart's appVersion.
  tag: ""
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# maxmemory is 60 % of what the limit leaves beyond 128Mi. The rest is for the forks that make snapshots.
resources:
  requests: {cpu: 250m, memory: 1Gi}
  limits: {memory: 1Gi}

# Settings of the server and of the module, such as maxmemory or raft.read-lease. Shared ones change without a restart.
config:
  maxmemory-policy: noeviction
  raft.follower-proxy: "yes"
  raft.election-timeout: 1000

# Further modules in the image, each a path with its arguments.
modules: []

persistence:
  # Allow five times the size of a snapshot, plus 1 GiB. With less room, a node makes snapshots more often.
  size: 10Gi
  # Empty: the default class.
  storageClass: ""

# A pod that votes and keeps the log, but loads no data. It goes with 2 or 4 replicas.
witness:
  enabled: false
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 256Mi}
  # Where it runs. The keys of the same names below are for the pods with data.
  nodeSelector: {}
  tolerations: []
  nodeAffinity: {}

# Several releases can share the slots, each as one group.
group:
  # Empty: this release is a cluster of its own.
  name: ""
  # Services of other groups, such as redis:6379, through which this one joins. Empty in the first group.
  seeds: []

auth:
  enabled: true
  # A Secret with the key `password`, and during a change also `previous-password`. Empty: the chart makes one.
  existingSecret: ""
  # A Secret with an ACL file as the key `users.acl`. The cluster then has exactly these users, and the chart's.
  usersSecret: ""
  # A Secret like existingSecret, with another password. Gateways log in with it as the user raft-gateway.
  gatewaySecret: ""

tls:
  # A Secret with tls.crt, tls.key and ca.crt, as cert-manager makes it. All ports of the server then speak only TLS.
  existingSecret: ""
  # Whether clients need a certificate too.
  authClients: false

backups:
  enabled: true
  interval: 1d
  # In hours or days. A shorter one takes three days to count. When the volume is full, the oldest backups go.
  retention: 7d
  # Each pod with data gets a second volume.
  size: 20Gi
  storageClass: ""
  # Or all share this ReadWriteMany claim.
  existingClaim: ""
  # A container beside each server copies its backups to an object store.
  copy:
    # A remote from rclone.existingSecret, and a path that only this release uses, such as store:bucket/redis. Empty: no
    # copy.
    to: ""
    # The pause between two copies. If all volumes are lost, the writes of about one interval are lost too.
    interval: 1m
    # The copy counts as failing once it is older than this. Allow enough time to upload a dump.
    maxLag: 15m
    resources:
      requests: {cpu: 20m, memory: 96Mi}
      limits: {memory: 512Mi}

rclone:
  # A Secret with the key `rclone.conf`, which defines the remotes of backups.copy.to and restore.from.
  existingSecret: ""

# The data with which a new cluster begins. A release that has a cluster ignores it.
restore:
  # The URL or path of a dump, a directory of backups such as /backups, or the old cluster's backups.copy.to.
  from: ""
  # For backups: the time to go back to. Empty: their last entry.
  until: ""
  # For the backups of a group, in place of `until`: the name of a restore point. Give all groups the same name.
  point: ""

# false: a new cluster waits for RAFT.CLUSTER INIT, as needed to move in from a live server.
autoInit: true

placement:
  # required: no two pods on one machine. preferred: unless there are too few machines.
  hosts: required
  # required: evenly in three zones or more, so that none has a majority, even if a pod must wait.
  # preferred: as evenly as possible.
  zones: preferred
nodeSelector: {}
tolerations: []
nodeAffinity: {}
priorityClassName: ""

service:
  type: ClusterIP
  annotations: {}

networkPolicy:
  enabled: true
  # Who may reach the ports for clients and replicas. The default is every pod of the namespace.
  clients:
    - podSelector: {}
  # The pods of the other groups, if group.name is set. The default is this chart's pods in the namespace.
  groups:
    - podSelector: {matchLabels: {app.kubernetes.io/name: redis-raft}}
  # Who may reach the exporter.
  monitoring:
    - namespaceSelector: {}

metrics:
  enabled: false
  image: docker.io/oliver006/redis_exporter:v1.101.1
  resources:
    requests: {cpu: 10m, memory: 32Mi}
    limits: {memory: 64Mi}
  # These two need the Prometheus Operator.
  serviceMonitor: {enabled: false, interval: 15s, labels: {}}
  rules: {enabled: false, labels: {}}
  # A ConfigMap for the sidecar of Grafana's chart.
  dashboard: {enabled: false, labels: {grafana_dashboard: "1"}}

# The container that founds the cluster, removes and adds members, and applies Secrets and settings.
steward:
  resources:
    requests: {cpu: 20m, memory: 32Mi}
    limits: {memory: 128Mi}

# A pod that the cluster cannot spare waits nearly this long before it stops.
terminationGracePeriodSeconds: 600

# On OpenShift, set the three ids to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}

fullnameOverride: ""
clusterDomain: cluster.local
commonLabels: {}
podLabels: {}
podAnnotations: {}
serviceAccountAnnotations: {}
# For the pods with data. The mounts are those of the server and of the init container that restores.
extraVolumes: []
extraVolumeMounts: []
sidecars: []
