apiVersion: v1
kind: Service
metadata:
  name: {{ include "millrace.name" . }}
  {{- include "millrace.metadata" . | nindent 2 }}
spec:
  {{- include "millrace.ipFamilies" . | indent 2 }}
  selector:
    {{- include "millrace.selector" . | nindent 4 }}
  ports:
    {{- include "millrace.clientPorts" . | nindent 4 }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "millrace.name" . }}-nodes
  {{- include "millrace.metadata" . | nindent 2 }}
spec:
  clusterIP: None
  {{- include "millrace.ipFamilies" . | indent 2 }}
  # Nodes must find each other before they can become ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "millrace.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 9092}
    - {name: broker, port: 9093}
    - {name: controller, port: 9094}
    - {name: admin, port: 9644}
