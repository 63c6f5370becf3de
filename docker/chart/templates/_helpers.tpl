{{/* Short enough for the label in which Kubernetes appends a revision to it. */}}
{{- define "waybill.name" -}}
{{- $name := contains "waybill" .Release.Name | ternary .Release.Name (printf "%s-waybill" .Release.Name) -}}
{{- $name | trunc 52 | trimSuffix "-" -}}
{{- end }}

{{- define "waybill.adminSecret" -}}
{{- .Values.admin.existingSecret | default (printf "%s-admin" (include "waybill.name" .)) -}}
{{- end }}

{{- define "waybill.selector" -}}
app.kubernetes.io/name: waybill
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "waybill.labels" -}}
{{ include "waybill.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* A setting's value as its variable has it. Helm reads numbers as floats, and would print large ones with an exponent. */}}
{{- define "waybill.setting" -}}
{{- if kindIs "slice" . }}{{ join "," . }}{{ else if kindIs "float64" . }}{{ int64 . }}{{ else }}{{ . }}{{ end -}}
{{- end }}

{{/* What the chart's containers have in common. Each can run `waybill` on the node's directory, with the node's settings. */}}
{{- define "waybill.container" -}}
{{- $name := include "waybill.name" . -}}
{{- $service := printf "%s.%s.svc" $name .Release.Namespace -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
workingDir: /var/lib/waybill
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
terminationMessagePolicy: FallbackToLogsOnError
env:
  - {name: PATH, value: "/usr/local/bin:/usr/bin:/bin:/chart"}
  - name: POD
    valueFrom: {fieldRef: {fieldPath: metadata.name}}
  - {name: POD_HOST, value: "$(POD).{{ $name }}-nodes.{{ .Release.Namespace }}.svc"}
  - {name: CLIENT_HOSTS, value: {{ join " " .Values.clients.hosts | quote }}}
  - {name: ADMIN, value: {{ .Values.admin.name | quote }}}
  {{- if eq .Values.backup.to "volume" }}
  - {name: BACKUP, value: /backup/node}
  {{- else if ne .Values.backup.to "none" }}
  - {name: BACKUP, value: {{ printf "%s/$(POD)" (trimSuffix "/" .Values.backup.to) | quote }}}
  {{- end }}
  {{- /* The node's own certificate names these hosts too. `kubectl port-forward` needs localhost. */}}
  {{- $hosts := list $name (printf "%s.%s" $name .Release.Namespace) $service (printf "%s.cluster.local" $service) "localhost" }}
  {{- $settings := dict "http.listener" "0.0.0.0:9096" "web.hosts" $hosts }}
  {{- range $setting, $value := .Values.settings }}
    {{- if has $setting (list "listeners" "advertised.listeners" "peer.listener" "http.listener" "http.token.file" "web.listener" "data.dir") }}
      {{- fail (printf "settings: the chart sets %s, and its Services, probes or volumes depend on that" $setting) }}
    {{- else if eq $setting "web.hosts" }}
      {{- $value = append $hosts (include "waybill.setting" $value) }}
    {{- end }}
    {{- $_ := set $settings $setting $value }}
  {{- end }}
  - {name: SETTINGS, value: {{ keys $settings | sortAlpha | join " " | quote }}}
  {{- range $setting, $value := $settings }}
  - name: {{ printf "WAYBILL_%s" (upper $setting | replace "." "_") | quote }}
    {{- /* Kubernetes expands $(NAME), and reads $$ as $. */}}
    value: {{ include "waybill.setting" $value | replace "$" "$$" | quote }}
  {{- end }}
  {{- with .Values.env }}{{ toYaml . | nindent 2 }}{{ end }}
{{- with .Values.envFrom }}
envFrom: {{- toYaml . | nindent 2 }}
{{- end }}
volumeMounts:
  - {name: data, mountPath: /var/lib/waybill}
  - {name: tmp, mountPath: /tmp}
  - {name: chart, mountPath: /chart, readOnly: true}
  - {name: admin, mountPath: /secrets/admin, readOnly: true}
  {{- if .Values.tls.existingSecret }}
  - {name: tls, mountPath: /secrets/tls, readOnly: true}
  {{- end }}
  {{- if eq .Values.backup.to "volume" }}
  - {name: backup, mountPath: /backup}
  {{- end }}
  {{- with .Values.volumeMounts }}{{ toYaml . | nindent 2 }}{{ end }}
{{- end }}

{{/* Takes a volume's name and its values. No label has a version, since an upgrade cannot change a claim's template. */}}
{{- define "waybill.claim" -}}
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata: {name: {{ .name }}}
  spec:
    accessModes: [ReadWriteOnce]
    resources: {requests: {storage: {{ .storage.size | quote }}}}
    {{- with .storage.className }}
    storageClassName: {{ quote . }}
    {{- end }}
{{- end }}

{{/* A Service for one pod. Takes the root context, the pod's number, a suffix for the name, its values and its ports. */}}
{{- define "waybill.podService" -}}
{{- $pod := printf "%s-%d" (include "waybill.name" .root) .number -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $pod }}-{{ .suffix }}
  namespace: {{ .root.Release.Namespace | quote }}
  labels: {{- include "waybill.labels" .root | nindent 4 }}
  {{- with .values.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .values.type }}
  {{- if and (eq .suffix "clients") (eq .values.type "LoadBalancer") }}
  # Otherwise ACLs, quotas and the audit log would see the addresses of the cluster's machines instead of the clients'.
  externalTrafficPolicy: Local
  {{- end }}
  {{- with .values.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  # A node needs its peers to join and to become ready, and Kafka clients choose a node themselves.
  publishNotReadyAddresses: true
  selector:
    {{- include "waybill.selector" .root | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $pod }}
  ports:
    {{- range $name, $port := .ports }}
    - {name: {{ $name }}, port: {{ $port }}, targetPort: {{ $name }}}
    {{- end }}
{{- end }}
