{{- if (.Values.networkPolicy).enabled }}
{{- $policy := .Values.networkPolicy }}
{{- $brokers := dict "matchLabels" (include "millrace.selector" . | fromYaml) }}
{{- /* An empty list of peers would allow every source. */}}
{{- $namespace := list (dict "podSelector" dict) -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "millrace.name" . }}
  {{- include "millrace.metadata" . | nindent 2 }}
spec:
  podSelector: {{ toJson $brokers }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector: {{ toJson $brokers }}
    - from: {{ $policy.clients | default $namespace | toJson }}
      ports:
        {{- range include "millrace.clientPorts" . | fromYamlArray }}
        - port: {{ .port }}
        {{- end }}
    - from: {{ $policy.metrics | default $namespace | toJson }}
      ports:
        - port: 9644
    {{- if $policy.console }}
    - from: {{ toJson $policy.console }}
      ports:
        - port: 15671
    {{- else if (.Values.ingress).enabled }}
    {{- fail "set networkPolicy.console to the pods of the ingress controller, which the policy would block" }}
    {{- end }}
    {{- if include "millrace.isExternal" . }}
    # From any source, because a load balancer or a node may replace the client's address.
    - ports:
        {{- range $protocol, $port := dict "kafka" 9095 "amqp" 5671 "mqtt" 8883 }}
        {{- if get $.Values.external $protocol }}
        - port: {{ $port }}
        {{- end }}
        {{- end }}
    {{- end }}
{{- end }}
