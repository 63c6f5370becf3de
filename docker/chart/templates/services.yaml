{{- $name := include "waybill.name" . -}}
{{- if and .Values.clients.hosts (ne (len .Values.clients.hosts) (int .Values.nodes)) }}
  {{- fail (printf "clients.hosts needs one name for each node, so %d, but has %d" (int .Values.nodes) (len .Values.clients.hosts)) }}
{{- end -}}
# Where Kafka clients begin, and the web page.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "waybill.labels" . | nindent 4 }}
spec:
  # A sign-in is valid at one node.
  sessionAffinity: ClientIP
  selector: {{- include "waybill.selector" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9093, targetPort: kafka}
    - {name: web, port: 9097, targetPort: web}
---
# Gives each pod a name, also before it is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "waybill.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "waybill.selector" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9093, targetPort: kafka}
    - {name: peer, port: 9094, targetPort: peer}
    - {name: http, port: 9096, targetPort: http}
{{- range $number := until (int .Values.nodes) }}
---
{{ include "waybill.podService" (dict "root" $ "number" $number "suffix" "peer" "values" $.Values.peers "ports" (dict "peer" $.Values.peers.port)) }}
{{- if $.Values.clients.hosts }}
---
{{ include "waybill.podService" (dict "root" $ "number" $number "suffix" "clients" "values" $.Values.clients "ports" (dict "kafka" 9093 "web" 9097)) }}
{{- end }}
{{- end }}
