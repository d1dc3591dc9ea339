image:
  # Required: where you pushed the image that deploy/Dockerfile builds.
  repository: ""
  # Defaults to the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Number of members. Change it with `helm upgrade`, not `kubectl scale`, which would leave stopped members in the cluster.
replicas: 3

# A restarted pod has a new address, which its peers may not see until their DNS cache expires (30 s with CoreDNS' defaults). A rolling
# restart waits this long after each pod, and a new pod waits at most this long for all its peers before it becomes ready.
minReadySeconds: 35

# Whether an upgrade may restart a healthy member that the quorum needs because another member is down. Set it back afterwards.
allowQuorumLoss: false

# Whether the pods create a new, empty cluster if all of them run and none has data. With null, they do so only within an hour of
# `helm install`. Argo CD and `helm template` treat every rendering as an install.
bootstrap: null

# Whether a pod whose data is corrupt or diverged rebuilds it from the other members.
selfRepair: true

# After a loss of quorum: the pod, such as db-1, whose data becomes a new cluster. Other pods that have data wait for that cluster.
# Follow docs/operating/kubernetes.md, which says when to clear it.
forceNewCluster: ""
# 0 keeps the revision and the history. Any other amount selects the revision jump of docs/operating/recovery.md, also for a single pod.
# forceNewClusterBumpAmount: 0

# The --leader-rank of each pod, by ordinal. Lower is preferred, and further pods have rank 0. With [0, 0, 1], db-2 hands over
# the leadership when it can.
leaderRanks: []

# Creates the cluster from this backup file in this PersistentVolumeClaim. Needs replicas: 1.
# An existing data claim is used as it is, so delete all data claims first.
restore:
  existingClaim: ""
  file: ""

# An existing ServiceAccount for all pods, for example to give the backups an IAM role.
serviceAccountName: ""

clusterDomain: cluster.local

# Further server settings, such as ETCD_QUOTA_BACKEND_BYTES: "8589934592". They replace the chart's own variables.
env: {}

tls:
  # Encrypts client and peer traffic and requires client certificates. It cannot be changed after the install.
  enabled: false
  # A Secret with tls.crt, tls.key and ca.crt. The certificate needs server and client usage, and the names
  # *.RELEASE-headless.NAMESPACE.svc.CLUSTER_DOMAIN and RELEASE.NAMESPACE.svc.CLUSTER_DOMAIN. The first name admits it to the peer port,
  # so give clients certificates of their own, without that name.
  existingSecret: ""
  # Or a cert-manager issuer that signs such a certificate, such as {name: my-ca, kind: ClusterIssuer}.
  issuerRef: {}

auth:
  # A Secret whose key `password` is the root user's password. Setting it enables authentication, also on the peer port.
  existingSecret: ""

persistence:
  size: 8Gi
  storageClassName: ""

resources:
  requests: { cpu: 250m, memory: 1Gi }
  limits: { memory: 1Gi }

# For the pods of the upgrade hook and of scheduled backups. A namespace with a ResourceQuota may require it. Leave quota for
# the hook's pod, or every upgrade and rollback fails.
jobResources: {}

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1001
  runAsGroup: 1001
  fsGroup: 1001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }

nodeSelector: {}
tolerations: []
# Defaults to spreading the members over zones and nodes where possible.
affinity: {}

backup:
  enabled: false
  schedule: "0 */6 * * *"
  keep: 28
  # s3://BUCKET/PREFIX, or empty to store the backups in existingClaim.
  destination: ""
  existingClaim: ""
  # A Secret with the AWS_* variables for S3.
  envSecret: ""

# After a restore, the old cluster's backups stay until you add "NEW:OLD" here: the identities of this cluster and of the one that it
# replaces, as in the backup's warning. It applies to backup and continuousBackup. Any other cluster than NEW ignores the entry.
adoptBackups: []

# These need the Prometheus operator.
monitoring:
  serviceMonitor: false
  alerts: false
  # Labels by which your Prometheus selects both.
  labels: {}

# Stores every change, so that any point of the retention period can be restored.
continuousBackup:
  enabled: false
  # s3://BUCKET/PREFIX, or empty to store the archive in existingClaim.
  destination: ""
  existingClaim: ""
  # A Secret with the AWS_* variables for S3.
  envSecret: ""
  snapshotInterval: 6h
  retention: 7d
  # age public keys.
  encryptTo: []
  resources:
    requests: { cpu: 50m, memory: 256Mi }

# Creates the cluster from a continuous backup when the chart is installed. Needs replicas: 1; disable it when you scale up.
# An existing data claim is used as it is. To retry a failed restore after `helm upgrade`, set bootstrap: true and delete the pod.
# Set bootstrap back to null once the pod is ready.
restoreContinuous:
  enabled: false
  # s3://BUCKET/PREFIX, or empty to read the archive in existingClaim.
  source: ""
  existingClaim: ""
  # A Secret with the AWS_* variables for S3.
  envSecret: ""
  # A Secret whose key `identity` is the age private key.
  identitySecret: ""
  # Further flags of `reeveutl snapshot restore`, such as --to-time=2026-12-30T14:30:00Z. The default is the latest state.
  # Add --drill if the original cluster stays in service, and --history=ID if the restore asks for it.
  flags: []
