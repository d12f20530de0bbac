# node: identical pods that each hold a data node, a sentinel and a router; recommended. sentinel: the same as three workloads.
# cluster: several shards. Fixed after installation.
topology: sentinel
# auto, sync or async. Empty: auto, under which a failover loses no acknowledged write. The topology node always begins in sync mode.
replicationMode: ""
# Milliseconds of silence after which a node counts as down. 0: the group's default for the topology node, otherwise 5000.
# The topology node also takes "auto", which is the default of new groups.
downAfterMs: 0

image:
  # Required: where you pushed the image. None is published.
  repository: ""
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

auth:
  enabled: true
  # For nodes and sentinels. If this and existingSecret are empty, one is generated at installation.
  password: ""
  existingSecret: ""
  existingSecretKey: password

tls:
  enabled: false
  # A Secret with tls.crt, tls.key and ca.crt. The certificate must allow server and client authentication.
  existingSecret: ""
  # Whether clients need a certificate.
  authClients: false

cluster:
  shards: 3
  # Fixed after installation.
  replicasPerShard: 1
  # A NetworkPolicy that opens the cluster bus, which has no password, only to the cluster's own nodes.
  # It also limits the nodes' client port to this namespace.
  protectBus: true

node:
  # Data nodes of a group, the master included. The topology node takes three to seven, or with shards three for each and any spares.
  count: 3
  # In the topology node, the shards to found; 0 for a group without. Afterwards `redoubt group shards` changes their number.
  shards: 0
  # With shards, the databases that are spread over all of them, such as [0]. Fixed after installation.
  spread: []
  # Any directive, such as `maxmemory: 1gb`. `appendfsync` is `always` unless you set it.
  config:
    appendonly: true
  storage:
    size: 8Gi
    className: ""
  terminationGracePeriodSeconds: 120
  # node, sentinel, router and backup also take podAnnotations, podLabels, nodeSelector, tolerations, priorityClassName,
  # topologySpreadConstraints, extraArgs, extraEnv, extraVolumes and extraVolumeMounts.
  resources:
    requests: {cpu: 100m, memory: 256Mi}

# The topology node uses only masterName.
sentinel:
  # The quorum is a majority of these.
  count: 3
  # Fixed after installation.
  masterName: mymaster
  config:
    sentinel-failover-timeout: 30000
    sentinel-forget-after: 3600000
  storage:
    size: 1Gi
    className: ""
  resources:
    requests: {cpu: 50m, memory: 32Mi}

# Not used by the topology node.
router:
  count: 2
  # On a cluster, split simple transactions by slot, as Django's set_many needs.
  splitTransactions: false
  resources:
    requests: {cpu: 100m, memory: 64Mi}

backup:
  # An archive for continuous backup, such as s3://bucket/prefix. Empty: no backup.
  to: ""
  # How long points stay restorable.
  keep: 7d
  # Followers. One writes, and any others stand by. In the topology node each pod has one, which uses the node's resources.
  count: 1
  # A Secret whose entries become variables: AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION, AWS_ENDPOINT_URL.
  credentialsSecret: ""
  # Instead of keys: a service account that is bound to a cloud role.
  serviceAccountName: ""
  # A Secret whose entry `key` encrypts the archive. Keep a copy outside the cluster.
  keySecret: ""
  resources:
    requests: {cpu: 100m, memory: 128Mi}

# The Service that applications use.
service:
  type: ClusterIP
  port: 6379
  annotations: {}

antiAffinity:
  # true: two data nodes, or two sentinels, never share a host; pods without a host stay Pending.
  required: false
  topologyKey: kubernetes.io/hostname

# The pause after each pod of a rolling restart. Keep it above the time for which your DNS caches a pod's address.
minReadySeconds: 35
# Admission policies that make a rollout wait while any pod is down. They need cluster-wide rights.
# auto: on for a new release with topology node, and unchanged in an upgrade.
rolloutGuard: auto
clusterDomain: cluster.local

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 999
  runAsGroup: 999
  fsGroup: 999
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
