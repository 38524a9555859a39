{{- if .Values.disruptionBudget.enabled }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "drey.name" . }}
  {{- include "drey.metadata" (dict "root" $) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "drey.nodeLabels" . | nindent 6 }}
{{- end }}
