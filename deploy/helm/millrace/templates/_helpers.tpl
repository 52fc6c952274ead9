{{/* Kubernetes adds a hash to a StatefulSet's name in a label, which leaves 52 characters. */}}
{{- define "millrace.name" -}}
{{ contains "millrace" .Release.Name | ternary .Release.Name (print .Release.Name "-millrace") | trunc 52 | trimSuffix "-" }}
{{- end }}

{{/* The domain in which each pod has its name. */}}
{{- define "millrace.domain" -}}
{{ include "millrace.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "millrace.selector" -}}
app.kubernetes.io/name: millrace
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "millrace.metadata" -}}
namespace: {{ .Release.Namespace | quote }}
labels:
  {{- include "millrace.selector" . | nindent 2 }}
  app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
  app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{- define "millrace.tlsSecret" -}}
{{ .Values.tls.existingSecret | default (print (include "millrace.name" .) "-tls") }}
{{- end }}

{{- define "millrace.adminSecret" -}}
{{ .Values.admin.existingSecret | default (print (include "millrace.name" .) "-admin") }}
{{- end }}

{{/* `helm upgrade --reuse-values` ignores the defaults of a newer chart, so templates allow for missing sections: (.Values.section).key. */}}

{{/* Not empty if any protocol is published outside Kubernetes. */}}
{{- define "millrace.isExternal" -}}
{{- with .Values.external }}{{ if or .kafka .amqp .mqtt }}true{{ end }}{{ end }}
{{- end }}

{{/* Not empty if each pod advertises a port of its own, and so has its own settings file. */}}
{{- define "millrace.hasPodSettings" -}}
{{- with .Values.external }}{{ if and .kafka (eq .type "NodePort") }}true{{ end }}{{ end }}
{{- end }}

{{/* Takes the root context and a broker's id. The first three node ports are for Kafka's bootstrap, AMQP and MQTT. */}}
{{- define "millrace.brokerNodePort" -}}
{{ add ((first .).Values.external.firstNodePort | default 30090) 3 (last .) }}
{{- end }}

{{/* The ports for clients inside Kubernetes, as a list of names and numbers. */}}
{{- define "millrace.clientPorts" -}}
- {name: client, port: 9092}
{{- if or .Values.mqtt (.Values.external).mqtt }}
- {name: mqtts, port: 8883}
{{- end }}
{{- if or .Values.amqp (.Values.external).amqp }}
- {name: amqps, port: 5671}
{{- end }}
- {name: management, port: 15671}
{{- end }}

{{- define "millrace.ipFamilies" -}}
{{- with .Values.ipFamilyPolicy }}
ipFamilyPolicy: {{ . }}
{{- end }}
{{- with .Values.ipFamilies }}
ipFamilies: {{ toJson . }}
{{- end }}
{{- end }}

{{- define "millrace.adminScheme" -}}
{{ get .Values.settings "millrace.admin.security.protocol" | upper | hasSuffix "SSL" | ternary "HTTPS" "HTTP" }}
{{- end }}

{{/* A pod's name for its own loopback address. The wildcard in the certificate covers it. */}}
{{- define "millrace.localHost" -}}
local.{{ include "millrace.domain" . }}
{{- end }}

{{/* Takes a prefix for two variables, and the name of a Secret of the type kubernetes.io/tls. */}}
{{- define "millrace.keyPairVariables" -}}
- name: {{ first . }}_KEY
  valueFrom:
    secretKeyRef: {name: {{ last . | quote }}, key: tls.key}
- name: {{ first . }}_CERTIFICATE
  valueFrom:
    secretKeyRef: {name: {{ last . | quote }}, key: tls.crt}
{{- end }}
