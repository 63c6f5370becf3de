apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "waybill.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "waybill.labels" . | nindent 4 }}
data:
  {{- (.Files.Glob "scripts/*").AsConfig | nindent 2 }}
  # Here and not in a variable, which could only change by restarting the healthy pods first.
  stopped: {{ join "\n" .Values.stopped | quote }}
