{{- define "millrace.stores" -}}
ssl.keystore.type: PEM
{{- if ne .Values.tls.format "kubernetes" }}
ssl.keystore.location: /etc/millrace/tls/tls-combined.pem
{{- end }}
ssl.truststore.type: PEM
ssl.truststore.location: /etc/millrace/tls/ca.crt
{{- end }}

{{- define "millrace.defaults" -}}
{{- $host := print "${env:POD_NAME}." (include "millrace.domain" .) }}
{{- $external := .Values.external | default dict }}
{{- $voters := list }}
{{- range until (int .Values.controllers) }}
{{- $voters = append $voters (printf "%d@%s-%d.%s:9094" . (include "millrace.name" $) . (include "millrace.domain" $)) }}
{{- end }}
node.id: ${env:POD_INDEX}
controller.quorum.voters: {{ join "," $voters }}
default.replication.factor: {{ min .Values.replicas 3 }}
min.insync.replicas: {{ ge (int .Values.replicas) 3 | ternary 2 1 }}
listeners: CLIENT://:9092,BROKER://:9093,CONTROLLER://:9094{{ if $external.kafka }},EXTERNAL://:9095{{ end }}
advertised.listeners: CLIENT://{{ $host }}:9092,BROKER://{{ $host }}:9093,CONTROLLER://{{ $host }}:9094{{ if $external.kafka }},EXTERNAL://{{ .outside }}{{ end }}
listener.security.protocol.map: CLIENT:SASL_SSL,BROKER:SSL,CONTROLLER:SSL{{ if $external.kafka }},EXTERNAL:SASL_SSL{{ end }}
inter.broker.listener.name: BROKER
controller.listener.names: CONTROLLER
{{- /* The other listeners take both families wherever the kernel has IPv6. */}}
{{- $hasIPv6 := or (has "IPv6" (.Values.ipFamilies | default list)) (hasSuffix "DualStack" (.Values.ipFamilyPolicy | default "")) }}
millrace.admin.listen: "{{ $hasIPv6 | ternary "[::]" "0.0.0.0" }}:9644"
{{- if or .Values.mqtt $external.mqtt }}
millrace.mqtt.tls.listen: ":8883"
{{- end }}
{{- if or .Values.amqp $external.amqp }}
millrace.amqp.tls.listen: ":5671"
{{- end }}
millrace.management.tls.listen: ":15671"
# Commands inside a pod log in with the broker's certificate.
{{- if dig "millrace.management.tls.listen" "on" .Values.settings }}
listener.name.management_tls.ssl.client.auth: requested
{{- end }}
{{- if (.Values.ingress).enabled }}
millrace.console.url: https://{{ .Values.ingress.host }}
{{- end }}
{{ include "millrace.stores" . }}
{{- if eq .Values.tls.format "kubernetes" }}
ssl.keystore.key: ${env:TLS_KEY}
ssl.keystore.certificate.chain: ${env:TLS_CERTIFICATE}
{{- end }}
{{- range $protocol, $listener := dict "kafka" "external" "amqp" "amqp_tls" "mqtt" "mqtt_tls" }}
{{- if and $external.tlsSecret (get $external $protocol) }}
listener.name.{{ $listener }}.ssl.keystore.location: ""
listener.name.{{ $listener }}.ssl.keystore.key: ${env:EXTERNAL_TLS_KEY}
listener.name.{{ $listener }}.ssl.keystore.certificate.chain: ${env:EXTERNAL_TLS_CERTIFICATE}
{{- end }}
{{- end }}
ssl.client.auth: required
{{- range empty $external.kafka | ternary (list "client") (list "client" "external") }}
listener.name.{{ . }}.sasl.enabled.mechanisms: SCRAM-SHA-512,SCRAM-SHA-256,PLAIN
listener.name.{{ . }}.plain.sasl.jaas.config: org.apache.kafka.common.security.plain.PlainLoginModule required user_admin="${env:ADMIN_PASSWORD}";
{{- end }}
authorizer.class.name: org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users: {{ print "User:admin;User:" (empty .Values.tls.existingSecret | ternary "CN=broker" .Values.tls.subject) | quote }}
{{- end }}

{{- /* Numbers go through toJson, because a template prints large ones with an exponent. */}}
{{- define "millrace.properties" -}}
{{- range $key, $value := . }}
{{ $key }}={{ kindIs "string" $value | ternary $value (toJson $value) | replace "\\" "\\\\" | replace "\n" "\\n" }}
{{- end }}
{{- end }}

{{- /* A settings file. Takes the root context and a broker's id, which matters only with node ports. */}}
{{- define "millrace.settings" -}}
{{- $root := first . }}
{{- $outside := print "${env:POD_NAME}." ($root.Values.external).host ":9095" }}
{{- if include "millrace.hasPodSettings" $root }}
{{- $outside = print $root.Values.external.host ":" (include "millrace.brokerNodePort" .) }}
{{- end }}
{{- $defaults := include "millrace.defaults" (dict "Values" $root.Values "Release" $root.Release "outside" $outside) | fromYaml }}
{{- $settings := mergeOverwrite $defaults $root.Values.settings }}
{{- with get $settings "millrace.management.allowed.hosts" }}
{{- $_ := set $settings "millrace.management.allowed.hosts" (print . "," (include "millrace.localHost" $root)) }}
{{- end }}
{{- include "millrace.properties" $settings | trim }}
{{- end -}}

apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "millrace.name" . }}
  {{- include "millrace.metadata" . | nindent 2 }}
data:
  {{- if include "millrace.hasPodSettings" . }}
  {{- range until (int .Values.replicas) }}
  server-{{ . }}.properties: |
    {{- include "millrace.settings" (list $ .) | nindent 4 }}
  {{- end }}
  {{- else }}
  server.properties: |
    {{- include "millrace.settings" (list . 0) | nindent 4 }}
  {{- end }}
  # For commands run with kubectl exec, which authenticate with the broker's certificate.
  client.properties: |
    bootstrap.servers={{ include "millrace.domain" . }}:9093
    management.url=https://{{ include "millrace.localHost" . }}:15671
    security.protocol=SSL
    {{- if eq .Values.tls.format "kubernetes" }}
    ssl.key.location=/etc/millrace/tls/tls.key
    ssl.certificate.location=/etc/millrace/tls/tls.crt
    {{- end }}
    {{- include "millrace.properties" (include "millrace.stores" . | fromYaml) | trim | nindent 4 }}
