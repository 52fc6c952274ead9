{{- define "millrace.stores" -}}
ssl.keystore.type: PEM
ssl.keystore.location: /etc/millrace/tls/tls-combined.pem
ssl.truststore.type: PEM
ssl.truststore.location: /etc/millrace/tls/ca.crt
{{- end }}

{{- define "millrace.defaults" -}}
{{- $host := print "${env:POD_NAME}." (include "millrace.domain" .) }}
{{- $voters := list }}
{{- range until (int .Values.controllers) }}
{{- $voters = append $voters (printf "%d@%s-%d.%s:9094" . (include "millrace.name" $) . (include "millrace.domain" $)) }}
{{- end }}
node.id: ${env:POD_INDEX}
controller.quorum.voters: {{ join "," $voters }}
default.replication.factor: {{ min .Values.replicas 3 }}
min.insync.replicas: {{ ge (int .Values.replicas) 3 | ternary 2 1 }}
listeners: CLIENT://:9092,BROKER://:9093,CONTROLLER://:9094
advertised.listeners: CLIENT://{{ $host }}:9092,BROKER://{{ $host }}:9093,CONTROLLER://{{ $host }}:9094
listener.security.protocol.map: CLIENT:SASL_SSL,BROKER:SSL,CONTROLLER:SSL
inter.broker.listener.name: BROKER
controller.listener.names: CONTROLLER
millrace.admin.listen: 0.0.0.0:9644
{{- if .Values.mqtt }}
millrace.mqtt.tls.listen: ":8883"
{{- end }}
{{- if .Values.amqp }}
millrace.amqp.tls.listen: ":5671"
millrace.management.tls.listen: ":15671"
{{- end }}
{{ include "millrace.stores" . }}
ssl.client.auth: required
listener.name.client.sasl.enabled.mechanisms: SCRAM-SHA-512,SCRAM-SHA-256,PLAIN
listener.name.client.plain.sasl.jaas.config: org.apache.kafka.common.security.plain.PlainLoginModule required user_admin="${env:ADMIN_PASSWORD}";
authorizer.class.name: org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users: {{ print "User:admin;User:" (empty .Values.tls.existingSecret | ternary "CN=broker" .Values.tls.subject) | quote }}
{{- end }}

{{- /* Numbers go through toJson, because a template prints large ones with an exponent. */}}
{{- define "millrace.properties" -}}
{{- range $key, $value := . }}
{{ $key }}={{ kindIs "string" $value | ternary $value (toJson $value) | replace "\\" "\\\\" | replace "\n" "\\n" }}
{{- end }}
{{- end -}}

apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "millrace.name" . }}
  {{- include "millrace.metadata" . | nindent 2 }}
data:
  server.properties: |
    {{- include "millrace.properties" (mergeOverwrite (include "millrace.defaults" . | fromYaml) .Values.settings) | trim | nindent 4 }}
  # For commands run with kubectl exec, which authenticate with the broker's certificate.
  client.properties: |
    bootstrap.servers={{ include "millrace.domain" . }}:9093
    security.protocol=SSL
    {{- include "millrace.properties" (include "millrace.stores" . | fromYaml) | trim | nindent 4 }}
