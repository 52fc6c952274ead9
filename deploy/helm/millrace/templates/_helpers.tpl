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
