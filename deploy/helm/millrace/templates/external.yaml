{{- define "millrace.externalService" -}}
{{- $external := .root.Values.external }}
{{- $isNodePort := eq $external.type "NodePort" }}
{{- $dns := $isNodePort | ternary dict (dict "external-dns.alpha.kubernetes.io/hostname" .host) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .name }}
  {{- include "millrace.metadata" .root | nindent 2 }}
  annotations: {{ mergeOverwrite $dns ($external.annotations | default dict) | toJson }}
spec:
  type: {{ $external.type | default "LoadBalancer" }}
  externalTrafficPolicy: {{ $external.trafficPolicy | default "Cluster" }}
  {{- with $external.sourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  {{- include "millrace.ipFamilies" .root | indent 2 }}
  selector:
    {{- include "millrace.selector" .root | nindent 4 }}
  {{- with .pod }}
    statefulset.kubernetes.io/pod-name: {{ . }}
  # A broker can lead partitions before its pod is ready.
  publishNotReadyAddresses: true
  {{- end }}
  ports:
    {{- range .ports }}
    - {{ $isNodePort | ternary . (omit . "nodePort") | toJson }}
    {{- end }}
{{- end }}

{{- if include "millrace.isExternal" . }}
{{- $external := .Values.external }}
{{- $name := include "millrace.name" . }}
{{- $host := required "set external.host to the name at which outside clients reach the cluster" $external.host }}
{{- if eq $external.type "NodePort" }}
{{- if $external.sourceRanges }}
{{- fail "external.sourceRanges needs external.type=LoadBalancer; restrict node ports with a firewall" }}
{{- end }}
{{- else if and $external.kafka (regexMatch "^[0-9.]+$" $host) }}
{{- fail "with load balancers, external.host must be a DNS name, because each broker gets a name below it" }}
{{- end }}
{{- $first := $external.firstNodePort | default 30090 | int }}
{{- $ports := list }}
{{- if $external.kafka }}
{{- $ports = append $ports (dict "name" "external" "port" 9095 "nodePort" $first) }}
{{- range until (int .Values.replicas) }}
{{- $pod := printf "%s-%d" $name . }}
{{- $port := dict "name" "external" "port" 9095 "nodePort" (include "millrace.brokerNodePort" (list $ .) | int) }}
{{- include "millrace.externalService" (dict "root" $ "name" $pod "pod" $pod "host" (print $pod "." $host) "ports" (list $port)) }}
{{- end }}
{{- end }}
{{- if $external.amqp }}
{{- $ports = append $ports (dict "name" "amqps" "port" 5671 "nodePort" (add $first 1)) }}
{{- end }}
{{- if $external.mqtt }}
{{- $ports = append $ports (dict "name" "mqtts" "port" 8883 "nodePort" (add $first 2)) }}
{{- end }}
{{- include "millrace.externalService" (dict "root" . "name" (print $name "-external") "host" $host "ports" $ports) }}
{{- end }}
