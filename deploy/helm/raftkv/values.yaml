# See docs/operations/kubernetes.md.

# If false, the chart creates nothing. An application's chart can name this in the `condition` of its dependency.
enabled: true
# The name of the objects, and the pods' label app.kubernetes.io/name. The default is the release's name, so set this in
# a dependency. Never change it after the installation: the volumes and the members are named after it.
fullnameOverride: ""

image: raftkv:3.1.0
imagePullSecrets: []

# 1, or 3 to 7. Demote the members that you drop before you lower it.
replicas: 3
# Set this to "existing" once the cluster has formed. A pod without data then joins the others, and never creates a cluster.
# Only then can the cluster grow.
initialClusterState: new
# For a further Raft group: the StatefulSet, in this namespace, whose cluster the pods join as standbys.
join: ""

# The Secret with ca.crt, node.crt, node.key, secret and password from `raftkv init`. The default is the objects' name.
secret: ""
# Instead, give each pod the Secret of its own name, including its raftkv.toml. This is for deploy/kubernetes/raftkv.yaml.
secretPerPod: false

# Kubernetes does not let these two change after the installation.
storage:
  size: 20Gi
  className: ""

# Set no CPU limit: a throttled leader misses heartbeats.
resources:
  requests: {cpu: "1", memory: 2Gi}

# Turn this off to try raftkv on fewer machines than pods.
onePodPerMachine: true
nodeSelector: {}
tolerations: []
# The rule of onePodPerMachine is added to these.
affinity: {}
# Give each a labelSelector for the pods' label app.kubernetes.io/name.
topologySpreadConstraints: []
priorityClassName: ""
podAnnotations: {}
# The longest that a deleted pod keeps running while the majority needs it. Allow at least 60 s for a graceful shutdown.
# This protects updates, which delete one pod at a time. It does not protect against deleting two pods at once.
terminationGracePeriodSeconds: 604800
# An existing account, for example one with a cloud role that may write the backups.
serviceAccountName: ""

backup:
  # Scheduled backups go to this URL, such as s3://bucket/raftkv.
  to: ""
  every: 1h
  keep: 24
  # Also upload new writes at this interval, such as 1s. Losing all volumes then costs about that much.
  log: ""
  # A Secret whose keys become environment variables, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  credentialsSecret: ""
  # A Secret whose key `passphrase` encrypts the backups.
  passphraseSecret: ""
  # The SFTP server's lines of a known_hosts file, as with --set-file. The pods read them as /etc/ssh/ssh_known_hosts.
  knownHosts: ""

# Further environment variables: any node setting, such as RAFTKV_QUOTA_BYTES: 10GiB, or AWS_ENDPOINT_URL.
env: {}

# Objects for the Prometheus Operator.
prometheus:
  # A PodMonitor. All groups of a cluster share one `job`, the name of the first StatefulSet.
  scrape: false
  # A PrometheusRule with this chart's alerts.yml.
  alerts: false
  # The labels by which your Prometheus selects the two.
  labels: {}

# Run idle pods instead of nodes, to restore a backup on their volumes.
maintenance: false
