{{- if (.Values.ingress).enabled }}
{{- $ingress := .Values.ingress }}
{{- $host := required "set ingress.host to the name at which browsers reach the console" $ingress.host }}
{{- $nginx := dict "nginx.ingress.kubernetes.io/backend-protocol" "HTTPS" "nginx.ingress.kubernetes.io/proxy-body-size" "32m" -}}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ include "millrace.name" . }}
  {{- include "millrace.metadata" . | nindent 2 }}
  annotations: {{ mergeOverwrite $nginx ($ingress.annotations | default dict) | toJson }}
spec:
  {{- with $ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  tls:
    - hosts: [{{ quote $host }}]
      {{- with $ingress.tlsSecret }}
      secretName: {{ quote . }}
      {{- end }}
  rules:
    - host: {{ quote $host }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service:
                name: {{ include "millrace.name" . }}-console
                port: {name: https}
---
# Some ingress controllers take the backend's protocol from its port or from the annotations of its Service.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "millrace.name" . }}-console
  {{- include "millrace.metadata" . | nindent 2 }}
  annotations: {{ $ingress.serviceAnnotations | default dict | toJson }}
spec:
  {{- include "millrace.ipFamilies" . | indent 2 }}
  selector:
    {{- include "millrace.selector" . | nindent 4 }}
  ports:
    - {name: https, port: 443, targetPort: management, appProtocol: https}
{{- end }}
