{{- /* An upgrade keeps the Secrets that it finds in the cluster. */}}
{{- if not .Values.tls.existingSecret }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "millrace.tlsSecret" . }}
  {{- include "millrace.metadata" . | nindent 2 }}
data:
  {{- with (lookup "v1" "Secret" .Release.Namespace (include "millrace.tlsSecret" .)).data }}
  {{- toYaml . | nindent 2 }}
  {{- else }}
  {{- $name := include "millrace.name" . }}
  {{- $domain := include "millrace.domain" . }}
  {{- $service := print $name "." .Release.Namespace }}
  {{- $hosts := list (print "*." $domain) $domain $name $service (print $service ".svc") (print $service ".svc." .Values.clusterDomain) }}
  {{- $ca := genCAWithKey "Millrace CA" 3650 (genPrivateKey "ecdsa") }}
  {{- $issued := genSignedCertWithKey "broker" nil $hosts 3650 $ca (genPrivateKey "ecdsa") }}
  ca.crt: {{ b64enc $ca.Cert }}
  tls-combined.pem: {{ print $issued.Key $issued.Cert | b64enc }}
  {{- end }}
{{- end }}
{{- if not .Values.admin.existingSecret }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "millrace.adminSecret" . }}
  {{- include "millrace.metadata" . | nindent 2 }}
data:
  {{- with (lookup "v1" "Secret" .Release.Namespace (include "millrace.adminSecret" .)).data }}
  {{- toYaml . | nindent 2 }}
  {{- else }}
  password: {{ randAlphaNum 32 | b64enc }}
  {{- end }}
{{- end }}
