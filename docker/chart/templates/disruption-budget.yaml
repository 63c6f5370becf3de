{{- /* A budget for a single node could only block every drain of its machine. */ -}}
{{- if gt (int .Values.nodes) 1 -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "waybill.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "waybill.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "waybill.selector" . | nindent 6 }}
{{- end }}
