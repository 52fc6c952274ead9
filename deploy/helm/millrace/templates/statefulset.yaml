{{- if lt (int .Values.replicas) (int .Values.controllers) }}
{{- fail "replicas must be at least controllers; for fewer than three brokers, set controllers=1" }}
{{- end }}
{{- $scheme := include "millrace.adminScheme" . }}
{{- $config := printf "/etc/millrace/settings/server%s.properties" (include "millrace.hasPodSettings" . | empty | ternary "" "-$(POD_INDEX)") }}
{{- $selector := dict "matchLabels" (include "millrace.selector" . | fromYaml) }}
{{- $apart := dict "labelSelector" $selector "topologyKey" .Values.antiAffinity.topologyKey -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "millrace.name" . }}
  {{- include "millrace.metadata" . | nindent 2 }}
spec:
  serviceName: {{ include "millrace.name" . }}-nodes
  replicas: {{ .Values.replicas }}
  # A new cluster forms only when all its controllers run.
  podManagementPolicy: Parallel
  updateStrategy:
    type: {{ .Values.updateStrategy }}
  selector: {{ toJson $selector }}
  template:
    metadata:
      labels:
        {{- include "millrace.selector" . | nindent 8 }}
      annotations:
        checksum/settings: {{ include "millrace.settings" (list . 0) | sha256sum | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      automountServiceAccountToken: false
      # The broker would read the variables of a Service named millrace or kafka as settings.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      hostAliases:
        - {ip: 127.0.0.1, hostnames: [{{ include "millrace.localHost" . }}]}
      {{- if .Values.racksFromZones }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          # The volumes of an existing release may tie its pods to one zone.
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {{ toJson $selector }}
      {{- end }}
      affinity:
        podAntiAffinity:
          {{- if .Values.antiAffinity.required }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - {{ toJson $apart }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: {{ toJson $apart }}
          {{- end }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {{ toJson .Values.seccompProfile }}
      containers:
        - name: millrace
          image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [serve, --config, {{ $config }}, --log-format, json]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_INDEX
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            - name: ADMIN_PASSWORD
              valueFrom:
                secretKeyRef:
                  name: {{ include "millrace.adminSecret" . }}
                  key: password
            - name: MILLRACE_PROFILE
              value: /etc/millrace/settings/client.properties
            # For `millrace check` and `millrace doctor`.
            - name: MILLRACE_CONFIG
              value: {{ $config }}
            {{- if and .Values.racksFromZones (not (hasKey .Values.settings "broker.rack")) }}
            - name: KAFKA_BROKER_RACK
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
            {{- end }}
            {{- if eq .Values.tls.format "kubernetes" }}
            {{- include "millrace.keyPairVariables" (list "TLS" .Values.tls.existingSecret) | nindent 12 }}
            {{- end }}
            {{- with (.Values.external).tlsSecret }}
            {{- include "millrace.keyPairVariables" (list "EXTERNAL_TLS" .) | nindent 12 }}
            {{- end }}
            {{- with .Values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            {{- range include "millrace.clientPorts" . | fromYamlArray }}
            - {name: {{ .name }}, containerPort: {{ .port }}}
            {{- end }}
            - {name: broker, containerPort: 9093}
            - {name: controller, containerPort: 9094}
            - {name: admin, containerPort: 9644}
            {{- if (.Values.external).kafka }}
            - {name: external, containerPort: 9095}
            {{- end }}
          startupProbe:
            httpGet: {path: /health/live, port: admin, scheme: {{ $scheme }}}
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /health/live, port: admin, scheme: {{ $scheme }}}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /health/ready, port: admin, scheme: {{ $scheme }}}
            # Not minReadySeconds, which updates of a Parallel StatefulSet can ignore.
            initialDelaySeconds: {{ .Values.catchUpSeconds }}
            periodSeconds: 5
            timeoutSeconds: 5
          resources: {{ toJson .Values.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: data, mountPath: /var/lib/millrace}
            - {name: settings, mountPath: /etc/millrace/settings, readOnly: true}
            - {name: tls, mountPath: /etc/millrace/tls, readOnly: true}
      volumes:
        - name: settings
          configMap:
            name: {{ include "millrace.name" . }}
        - name: tls
          secret:
            secretName: {{ include "millrace.tlsSecret" . }}
            defaultMode: 288 # 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
