image:
  # Required: where you pushed the image that `make package` builds.
  repository: ""
  # Defaults to the chart's appVersion.
  tag: ""
  pullSecrets: []

# Number of nodes. A node's id is its pod's ordinal. To lower this, run `rookery broker drain` for
# the highest ids before, and `rookery broker remove` afterwards. See docs/start/install.md.
replicas: 3
# The first nodes form the metadata quorum. Do not change this after the installation.
voters: 3

# Settings for all nodes, such as `num.partitions: 6`. See `rookery server --help-settings`.
# Write a list as "a,b". Quote "off", and numbers of 16 or more digits: Helm would alter them.
settings: {}
# Further variables, such as `- {name: AZURE_STORAGE_ACCOUNT_NAME, value: logs}`.
env: []
# Existing Secrets or ConfigMaps with ROOKERY_* variables, such as `- secretRef: {name: rookery}`.
# Passwords and keys belong here, because `settings` become process arguments.
envFrom: []

# Topics, queues, users, ACLs, quotas and schemas, in the format of `rookery apply`. The nodes apply
# each entry once, and a change here restarts them. Pass passwords as `{env: NAME}`, with envFrom.
# Quote "off" and long numbers here too.
apply: {}

# TLS, logins, ACLs and the audit log, for a new installation. See docs/start/install.md.
security:
  # An existing Secret with cluster.secret, admin.password, node.pem and ca.pem, as written by
  # `rookery security init`. Its files appear in /etc/rookery/secrets. Empty means plaintext.
  secretName: ""
  # A Secret with tls.key, tls.crt and ca.crt, like cert-manager's, instead of node.pem and ca.pem.
  tlsSecretName: ""
  # The user who gets admin.password.
  admin: admin

# The pods run under a ServiceAccount with the release's name. A change here restarts them. See
# "Cloud identity" in docs/start/install.md.
serviceAccount:
  annotations: {}

# broker.rack, so that no zone holds all replicas of a partition while others hold none.
rack:
  # Take it from the pod's label topology.kubernetes.io/zone, which Kubernetes 1.35 and later copy
  # from the machine. Without that label, a node has no rack.
  fromZone: true
  # For older versions: an image with sh, sed and curl. An init container then reads the machine's
  # label from the API server, and the chart adds a ClusterRole that allows it.
  lookupImage: ""

# Resources for the Prometheus Operator. See "Monitor" in docs/start/install.md.
monitoring:
  serviceMonitor: false
  # The rules cover every cluster that a Prometheus scrapes, so enable them in one release only.
  alerts: false
  # Recording rules for dashboards that were made for Kafka; likewise in one release only.
  kafkaMetrics: false
  # The labels by which your Prometheus selects these resources, such as `release: prometheus`.
  labels: {}
  interval: 30s
  # Also scrape the series of each topic, partition and committed offset.
  partitions: true
  # For a secured cluster: a Secret with the `username` and `password` of a user who may describe
  # the cluster.
  secretName: ""

# One volume per node. Volumes outlive both scaling down and `helm uninstall`.
storage:
  # `helm upgrade` alone cannot change this. See "Grow the volumes" in docs/start/install.md.
  size: 100Gi
  # Defaults to the cluster's default storage class.
  className: ""

# Further volumes of each pod, and their mounts, such as a Secret with the restore key.
volumes: []
volumeMounts: []

# The group that owns the volumes. Defaults to 10001, or on OpenShift to the one that it assigns.
fsGroup: null

# Access from outside Kubernetes, through one LoadBalancer Service per pod. It needs
# security.secretName, or source ranges that keep it private.
external:
  enabled: false
  # Each node advertises POD.DOMAIN:9094. Point those names at the load balancers.
  domain: ""
  annotations: {}
  sourceRanges: []

# A NetworkPolicy that admits only this release's pods to the peer port.
networkPolicy:
  enabled: true
  # Who may reach the other ports, as in a policy's `from`; [] is everyone. Policies add up, so you
  # must set this if the namespace has others.
  clients: null

# The memory limit covers all of a node's default limits, which shrink with a lower one: see
# docs/operate/memory.md. A node normally uses less than the request.
resources:
  requests: {cpu: "1", memory: 3Gi}
  limits: {memory: 5Gi}

# Keep this well above controlled.shutdown.timeout.ms.
terminationGracePeriodSeconds: 60
clusterDomain: cluster.local
# Strimzi's panels for CPU, memory and open files select a container named kafka.
containerName: rookery
podLabels: {}
podAnnotations: {}
nodeSelector: {}
tolerations: []
# By default the pods prefer different machines and zones.
affinity: {}
