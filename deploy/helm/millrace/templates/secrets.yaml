{{- /* An upgrade keeps the Secrets that it finds in the cluster. */}}
{{- if not .Values.tls.existingSecret }}
{{- if eq .Values.tls.format "kubernetes" }}
{{- fail "tls.format=kubernetes needs tls.existingSecret" }}
{{- end }}
{{- $kept := lookup "v1" "Secret" .Release.Namespace (include "millrace.tlsSecret" .) }}
{{- $outside := (.Values.external).host | default "" }}
{{- if $kept.data }}
{{- $outside = dig "metadata" "annotations" "millrace/external-host" "" $kept }}
{{- if and (include "millrace.isExternal" .) (not .Values.external.tlsSecret) (ne $outside .Values.external.host) }}
{{- fail "the certificate of this release does not name external.host; set external.tlsSecret to a Secret with a certificate that does" }}
{{- end }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "millrace.tlsSecret" . }}
  {{- include "millrace.metadata" . | nindent 2 }}
  annotations:
    millrace/external-host: {{ quote $outside }}
data:
  {{- with $kept.data }}
  {{- toYaml . | nindent 2 }}
  {{- else }}
  {{- $name := include "millrace.name" . }}
  {{- $domain := include "millrace.domain" . }}
  {{- $service := print $name "." .Release.Namespace }}
  {{- $hosts := list (print "*." $domain) $domain $name $service (print $service ".svc") (print $service ".svc." .Values.clusterDomain) }}
  {{- $addresses := list }}
  {{- if regexMatch "^[0-9.]+$" $outside }}
  {{- $addresses = list $outside }}
  {{- else if $outside }}
  {{- $hosts = concat $hosts (list $outside (print "*." $outside)) }}
  {{- end }}
  {{- $ca := genCAWithKey "Millrace CA" 3650 (genPrivateKey "ecdsa") }}
  {{- $issued := genSignedCertWithKey "broker" $addresses $hosts 3650 $ca (genPrivateKey "ecdsa") }}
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
