apiVersion: v1
kind: Service
metadata:
  name: {{ include "millrace.name" . }}
  {{- include "millrace.metadata" . | nindent 2 }}
spec:
  selector:
    {{- include "millrace.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 9092}
    {{- if .Values.mqtt }}
    - {name: mqtts, port: 8883}
    {{- end }}
    {{- if .Values.amqp }}
    - {name: amqps, port: 5671}
    - {name: management, port: 15671}
    {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "millrace.name" . }}-nodes
  {{- include "millrace.metadata" . | nindent 2 }}
spec:
  clusterIP: None
  # Nodes must find each other before they can become ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "millrace.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 9092}
    - {name: broker, port: 9093}
    - {name: controller, port: 9094}
    - {name: admin, port: 9644}
