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
settings: {}
# Further environment variables, in Kubernetes' form. A setting can refer to one as ${env:NAME}.
env: []

tls:
  # A Secret with ca.crt and tls-combined.pem (the key and its certificate). Without one, the chart creates a CA and a certificate.
  existingSecret: ""
  # The subject of that certificate, which is a super user.
  subject: CN=broker

admin:
  # A Secret whose key `password` is the password of the user admin, without quotes or backslashes. Default: a random password.
  existingSecret: ""

# Also serve AMQP on port 5671 and the management API on port 15671, with TLS and the same users.
amqp: false

# Also serve MQTT on port 8883, with TLS and the same users.
mqtt: false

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
