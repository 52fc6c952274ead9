image:
  # No image is published. Push the one that you built to your registry, and name it here.
  repository: localhost/millrace
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Before you lower this, run `millrace cluster decommission` for the brokers with the highest ids.
replicas: 3
# How many of the first brokers vote: 1, 3 or 5. Do not change it after the installation.
controllers: 3
clusterDomain: cluster.local

# Broker settings, such as `log.retention.ms: 3d`. They override those of the chart.
# They are stored in a ConfigMap, so pass passwords through `env`, from a Secret.
# For tiered storage and backups:
#   millrace.remote.url: s3://acme/prod
#   millrace.remote.credentials: platform
#   millrace.backup.interval.ms: 1m
# To restore, install a new release with a new millrace.remote.url and:
#   millrace.restore.from: s3://acme/prod
#   millrace.restore.brokers: 3
settings: {}
# Further environment variables, in Kubernetes' form. A setting can refer to one as ${env:NAME}.
env: []

tls:
  # A Secret with the brokers' key, their certificate and ca.crt. Without one, the chart creates a CA and a certificate.
  existingSecret: ""
  # combined: the Secret has tls-combined.pem, which brokers reload. kubernetes: it has tls.key and tls.crt, which they read at startup.
  format: combined
  # The subject of that certificate, which is a super user.
  subject: CN=broker

admin:
  # A Secret whose key `password` is the password of the user admin, without quotes or backslashes. Default: a random password.
  existingSecret: ""

# Also serve AMQP on port 5671, with TLS and the same users.
amqp: false

# Also serve MQTT on port 8883, with TLS and the same users.
mqtt: false

# Access from outside Kubernetes, with TLS and the same users.
external:
  kafka: false
  amqp: false
  mqtt: false
  # The DNS name that clients connect to. With node ports, it may be an IPv4 address.
  host: ""
  # LoadBalancer: one at `host`, and for Kafka one more for each broker, at POD.host. NodePort: ports of `host`, which must reach a node.
  type: LoadBalancer
  # This port is for Kafka's bootstrap. The following ones are for AMQP, MQTT, broker 0, broker 1 and so on.
  firstNodePort: 30090
  # A Secret with tls.key and tls.crt for the published protocols. Default: the brokers' certificate.
  tlsSecret: ""
  # The networks that may use the load balancers, such as [203.0.113.0/24]. Default: all.
  sourceRanges: []
  # The Services' externalTrafficPolicy. Local keeps the addresses of clients.
  trafficPolicy: Cluster
  annotations: {}

# Publishes the console and the management API at https://HOST/.
ingress:
  enabled: false
  host: ""
  className: ""
  # A Secret with tls.key and tls.crt for `host`. Default: the ingress controller's certificate.
  tlsSecret: ""
  annotations: {}
  # For the Service that the Ingress points to.
  serviceAnnotations: {}

# Restricts incoming connections. Each list has the form of a NetworkPolicy's `from`.
networkPolicy:
  enabled: false
  # May use Kafka, AMQP, MQTT and the console. Default: the pods of this namespace.
  clients: []
  # May use only the console, as an ingress controller does.
  console: []
  # May read metrics. Default: the pods of this namespace.
  metrics: []

# Needs the Prometheus Operator.
serviceMonitor:
  enabled: false
  # The labels by which your Prometheus selects ServiceMonitors.
  labels: {}
  # Further fields of the endpoint, such as interval or basicAuth.
  endpoint: {}

# For all Services, such as PreferDualStack and [IPv6, IPv4]. A cluster whose primary family is IPv6 needs one of them.
ipFamilyPolicy: ""
ipFamilies: []

# Spreads the pods over zones, and makes each pod's zone its broker.rack. Pods have that label from Kubernetes 1.35.
racksFromZones: false

storage:
  size: 100Gi
  className: ""

# The broker sizes itself to the limits.
resources:
  limits:
    cpu: 2
    memory: 4Gi

# RuntimeDefault usually refuses io_uring, and the broker then uses epoll. For io_uring, copy deploy/seccomp.json to
# /var/lib/kubelet/seccomp/millrace.json on each node, and set {type: Localhost, localhostProfile: millrace.json}.
seccompProfile:
  type: RuntimeDefault

antiAffinity:
  # If false, brokers share a node when there are too few nodes.
  required: true
  topologyKey: kubernetes.io/hostname
nodeSelector: {}
tolerations: []
podAnnotations: {}

# With OnDelete, you restart the pods yourself.
updateStrategy: RollingUpdate
# A pod is not ready for this long after its start, so that its replicas can catch up before the next pod stops.
catchUpSeconds: 30
