# Number of members. Before lowering it, remove members: see docs/operating/kubernetes.md.
replicas: 3

# Members that serve clients but do not vote, behind a Service of their own. Keep maxLearners above
# their number, and raise it in an earlier upgrade: see docs/operating/replicas.md.
readReplicas: 0
maxLearners: 1

# Set this to false once the cluster runs; any upgrade that finds a ready member has that effect too.
# If all volumes are lost after that, the pods wait for a restore instead of starting an empty cluster.
bootstrap: true

image:
  # Build the image from the Containerfile and push it to your registry.
  repository: localhost/corum
  tag: ""  # default: the chart's appVersion
  pullPolicy: IfNotPresent
  pullSecrets: []

clusterDomain: cluster.local

persistence:
  size: 20Gi
  storageClass: ""  # default: the cluster's

resources:
  requests:
    cpu: 250m
    memory: 512Mi

# Further flags of etcd, such as --quota-backend-bytes=8589934592.
extraFlags: []

# Secrets with tls.crt, tls.key and ca.crt. A port with a Secret demands certificates.
tls:
  clientSecret: ""
  peerSecret: ""

# A Secret with the password of root. If it is set, a Job enables authentication.
auth:
  rootPasswordSecret: ""
  rootPasswordKey: password

# "required": one member per node. "preferred": members share nodes if there are too few.
spread: required
nodeSelector: {}
tolerations: []
priorityClassName: ""

# For the members and the backup agent: a cloud role, or a private CA for the store.
serviceAccountName: ""  # an existing ServiceAccount
podAnnotations: {}
extraVolumes: []
extraVolumeMounts: []

serviceMonitor:
  enabled: false
  interval: 30s
  labels: {}

# Runs `corum backup run`. Set either store or claim.
backup:
  enabled: false
  store: ""  # s3://bucket/prefix
  claim: ""  # an existing PersistentVolumeClaim
  envSecret: ""  # a Secret with AWS_ACCESS_KEY_ID and the other AWS_* variables
  keySecret: ""  # a Secret whose entry "key" encrypts the backup
  extraFlags: []
  resources:
    requests:
      cpu: 50m
      memory: 192Mi

# If all members have lost their data, they restore it from the store above: see
# docs/operating/kubernetes.md. Members with data start as usual.
restore:
  enabled: false
  time: ""  # default: the newest point, otherwise such as 2026-03-01T12:00:00Z
  discardCluster: ""  # the ids, separated by spaces, of clusters whose data the restore may replace
