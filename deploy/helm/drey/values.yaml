# The manual is docs/kubernetes.md in drey's repository.

image:
  # Required, such as registry.example.com/drey.
  repository: ""
  # Empty: the version of the chart.
  tag: ""
  # Such as sha256:0123... It replaces the tag.
  digest: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# The number of members: 1, or 3 to 7. Change it with `helm upgrade`, and not with `kubectl scale`.
replicas: 3

resources:
  requests: {cpu: 500m, memory: 2Gi}
  # A node fits all its limits and caches into this memory.
  limits: {memory: 2Gi}

# The volume of each node. The size can grow if the class allows expansion. The class cannot change.
storage:
  size: 20Gi
  # Empty: the default class.
  className: ""

# Each `existingSecret` is the name of a Secret. Without one, the chart generates it once.
clusterSecret:
  # With the key `secret`.
  existingSecret: ""
adminToken:
  # With the key `token`. Only a new cluster reads it.
  existingSecret: ""

tls:
  # A Secret with `tls.crt` and `tls.key`. With it, clients need TLS. Members always use TLS.
  existingSecret: ""
  # Clients also need a certificate of the authority in that Secret's `ca.crt`.
  clientCertificates: false

# Nodes listen on IPv6 as well as IPv4. Set it to false if the kernel has no IPv6 (ipv6.disable=1).
ipv6: true

# The service for clients.
service:
  type: ClusterIP
  labels: {}
  annotations: {}
  # These two also apply to the nodes' host names. Empty: the primary family of Kubernetes.
  ipFamilyPolicy: ""
  ipFamilies: []
clusterDomain: cluster.local

# For a cluster that spans several Kubernetes clusters: see docs/standby.md.
region:
  # The region of these nodes, such as eu-west.
  name: ""
  # Addresses of members in another region. With them, these nodes join that cluster, and never
  # bootstrap one. They need its secret in clusterSecret.existingSecret.
  join: []
  # The HOST:PORT at which all regions reach a pod. $(DREY_NAME) in it is the name of the pod. Empty:
  # the pod's name in the DNS of this Kubernetes cluster.
  advertise: ""
  # A Service for each pod, if the other regions cannot reach the pods directly. $(DREY_NAME) in an
  # annotation is the name of the pod. An empty type creates none.
  podServices: {type: "", annotations: {}}
  # Nodes that a forced promotion has fenced give up their data, and join as standby members.
  rejoin: false

networkPolicy:
  enabled: false
  # The peers that are members in other regions, such as [{ipBlock: {cidr: 10.2.0.0/16}}].
  members: []
  # The peers that may use the ports for clients, and the port for metrics, such as
  # [{namespaceSelector: {matchLabels: {team: shop}}}]. Empty: all pods of the namespace.
  clients: []
  monitors: []
  # Egress rules beside those for members and DNS, such as for S3 and, for Jobs, the API server.
  # Empty: egress is not restricted.
  egress: []

# Each `advertise` is the HOST:PORT to which Redis clients are sent. $(DREY_NAME) in it is the name
# of the pod. Empty: the pod's name in the DNS of Kubernetes.
redis:
  advertise: ""
  sentinel:
    # The services that SENTINEL MASTERS lists. The main port answers as a Sentinel, too.
    names: [mymaster]
    # A further port that is only a Sentinel, such as 26379. 0: none.
    port: 0
    advertise: ""
  cluster:
    # A further port for clients of Redis Cluster, such as 7000. 0: none.
    port: 0
    advertise: ""

backup:
  # s3://BUCKET/FOLDER, /backup, or `none` to end the backup. Empty: the chart leaves it as it is.
  to: ""
  keep: 7d
  # How often new writes are shipped. Empty: as before, or 4s.
  interval: ""
  # Public keys from `drey backup key`. Empty: as before. [none] ends the encryption.
  encryptTo: []
  # A claim that all nodes can write to (ReadWriteMany). They have it at /backup.
  existingClaim: ""
  # A Secret with the variables for S3, such as AWS_ACCESS_KEY_ID.
  existingSecret: ""
  verify:
    # When a CronJob runs `drey backup verify`, such as "0 3 * * *". Empty: never.
    schedule: ""
    # For an encrypted backup: a Secret whose entry `key` has the private keys.
    existingKeySecret: ""
    # The pod also needs the space of the largest group, as ephemeral storage.
    resources:
      requests: {cpu: 100m, memory: 1Gi}
      limits: {memory: 1Gi}

metrics:
  # This port serves /metrics without TLS and without a token, to every pod that can reach it. It is
  # closed unless you set it, or enable the PodMonitor, which uses 9001.
  # port: 9001
  # These two need the Prometheus Operator, which selects them by their labels.
  podMonitor: {enabled: false, interval: 15s, labels: {}}
  prometheusRule: {enabled: false, labels: {}}

# DoNotSchedule leaves a pod pending if it cannot be spread evenly. With ScheduleAnyway, spreading
# is only a preference. For zones, DoNotSchedule needs machines with zone labels.
spread:
  zones: ScheduleAnyway
  machines: ScheduleAnyway

# Lets Kubernetes evict one pod at a time.
disruptionBudget:
  enabled: true

# Fields that replace those of the chart's probes, such as {periodSeconds: 5}.
probes:
  startup: {}
  liveness: {}
  readiness: {}

# Further options of `drey start`, such as {log-format: json, snapshot-rate: 256MiB}.
settings: {}

# Further entries of the nodes' env, envFrom, volumes and volumeMounts.
extraEnv: []
extraEnvFrom: []
extraVolumes: []
extraVolumeMounts: []

# For all objects and pods, except the nodes' claims, whose template cannot change.
commonLabels: {}
commonAnnotations: {}

# The chart's Jobs, and their pods.
hooks:
  # An image with curl and BusyBox, for the Jobs that call the API of Kubernetes. Only growing volumes
  # and the output of `helm template` need it.
  image: curlimages/curl:8.11.1
  labels: {}
  annotations: {}
  podLabels: {}
  podAnnotations: {}

# An existing account for the nodes, such as one with a role for S3.
serviceAccountName: ""
podAnnotations: {}
podLabels: {}
priorityClassName: ""
nodeSelector: {}
tolerations: []
affinity: {}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
