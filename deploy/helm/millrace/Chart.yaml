apiVersion: v2
name: millrace
description: A cluster of Millrace, a Kafka-compatible broker, with TLS, logins and ACLs
type: application
version: 0.3.0
appVersion: 0.3.0
# A node's id comes from the label apps.kubernetes.io/pod-index.
kubeVersion: ">=1.28.0-0"
