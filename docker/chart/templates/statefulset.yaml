{{- $name := include "waybill.name" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "waybill.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.nodes }}
  serviceName: {{ $name }}-nodes
  # A node may need the others to become ready. An upgrade still replaces one pod at a time, from the highest number down,
  # but before Kubernetes 1.37 it does not wait for unready pods with lower numbers.
  podManagementPolicy: Parallel
  # Time for a restarted node to catch up before an upgrade stops the next.
  minReadySeconds: 10
  selector:
    matchLabels: {{- include "waybill.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "waybill.labels" . | nindent 8 }}
        {{- with .Values.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      annotations:
        kubectl.kubernetes.io/default-container: waybill
        checksum/scripts: {{ (.Files.Glob "scripts/*").AsConfig | sha256sum }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      automountServiceAccountToken: {{ .Values.automountServiceAccountToken }}
      # Their variables would begin with WAYBILL_, as settings do.
      enableServiceLinks: false
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- range $key, $value := pick .Values "serviceAccountName" "priorityClassName" "nodeSelector" "tolerations" "affinity" }}
      {{- if $value }}
      {{ $key }}: {{ toJson $value }}
      {{- end }}
      {{- end }}
      {{- if not .Values.affinity }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
            - weight: 100
              podAffinityTerm:
                topologyKey: {{ . }}
                labelSelector:
                  matchLabels: {{- include "waybill.selector" $ | nindent 20 }}
            {{- end }}
      {{- end }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ quote . }}
        {{- end }}
      {{- end }}
      initContainers:
        - name: setup
          command: [/chart/prepare]
          # A restore runs the node's ledgers here.
          resources: {{- toYaml .Values.resources | nindent 12 }}
          {{- include "waybill.container" . | nindent 10 }}
      containers:
        - name: waybill
          command: [waybill, node, --config, node.toml]
          ports:
            - {name: kafka, containerPort: 9093}
            - {name: peer, containerPort: 9094}
            - {name: http, containerPort: 9096}
            - {name: web, containerPort: 9097}
          # The Service goes on sending new clients here for a moment after a pod is deleted.
          lifecycle:
            preStop: {exec: {command: [sleep, "5"]}}
          # An hour: a restart would only begin the reading of a large journal again.
          startupProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 1800
          livenessProbe:
            httpGet: {path: /livez, port: http}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 5
            timeoutSeconds: 5
          resources: {{- toYaml .Values.resources | nindent 12 }}
          {{- include "waybill.container" . | nindent 10 }}
        {{- if ne .Values.backup.to "none" }}
        # Not a CronJob: that would need the administrator's password and the node's CA, or else this volume on the same machine.
        - name: backup
          command: [/chart/back-up, {{ int .Values.backup.intervalMinutes | quote }}]
          resources: {{- toYaml .Values.backup.resources | nindent 12 }}
          {{- include "waybill.container" . | nindent 10 }}
        {{- end }}
        {{- with .Values.sidecars }}{{ toYaml . | nindent 8 }}{{ end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        - name: chart
          configMap: {name: {{ $name }}, defaultMode: 0555}
        - name: admin
          secret:
            secretName: {{ include "waybill.adminSecret" . | quote }}
            items: [{key: password, path: password}]
            defaultMode: 0440
        {{- with .Values.tls.existingSecret }}
        - name: tls
          secret:
            secretName: {{ quote . }}
            defaultMode: 0440
        {{- end }}
        {{- with .Values.volumes }}{{ toYaml . | nindent 8 }}{{ end }}
  volumeClaimTemplates:
    {{- include "waybill.claim" (dict "name" "data" "storage" .Values.storage) | nindent 4 }}
    {{- if eq .Values.backup.to "volume" }}
    {{- include "waybill.claim" (dict "name" "backup" "storage" .Values.backup.storage) | nindent 4 }}
    {{- end }}
