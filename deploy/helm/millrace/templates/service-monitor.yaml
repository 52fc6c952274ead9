{{- if (.Values.serviceMonitor).enabled }}
{{- $endpoint := dict "port" "admin" "path" "/metrics" "scheme" (include "millrace.adminScheme" . | lower) }}
{{- if eq $endpoint.scheme "https" }}
{{- $ca := dict "secret" (dict "name" (include "millrace.tlsSecret" .) "key" "ca.crt") }}
{{- $_ := set $endpoint "tlsConfig" (dict "ca" $ca "serverName" (include "millrace.domain" .)) }}
{{- end }}
{{- $metadata := include "millrace.metadata" . | fromYaml -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "millrace.name" . }}
  {{- mergeOverwrite $metadata (dict "labels" (.Values.serviceMonitor.labels | default dict)) | toYaml | nindent 2 }}
spec:
  # Only the headless Service has the port, so each broker is scraped once, even while it is not ready.
  selector:
    matchLabels:
      {{- include "millrace.selector" . | nindent 6 }}
  endpoints:
    - {{ mergeOverwrite $endpoint (.Values.serviceMonitor.endpoint | default dict) | toJson }}
{{- end }}
