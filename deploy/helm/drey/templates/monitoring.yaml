{{- $name := include "drey.name" . }}
{{- $cluster := printf "%s/%s" .Release.Namespace $name }}
{{- with .Values.metrics.podMonitor }}
{{- if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  {{- include "drey.metadata" (dict "root" $ "labels" .labels) | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "drey.nodeLabels" $ | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      interval: {{ .interval }}
      relabelings:
        # The alerts and the dashboard select this job.
        - {action: replace, targetLabel: job, replacement: drey}
        - {action: replace, targetLabel: drey_cluster, replacement: {{ quote $cluster }}}
        # A pod keeps its name when it moves, but not its address.
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- end }}

{{- with .Values.metrics.prometheusRule }}
{{- if .enabled }}
{{- /* Some alerts sum over all nodes, so each release selects its own. */}}
{{- $alerts := $.Files.Get "files/alerts.yaml" | replace `job="drey"` (printf `job="drey", drey_cluster=%q` $cluster) | fromYaml }}
{{- range (required "files/alerts.yaml is not the file of alerts: this copy of the chart has lost a symbolic link" $alerts.groups) }}
{{- range .rules }}
{{- $_ := set .labels "drey_cluster" $cluster }}
{{- end }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  {{- include "drey.metadata" (dict "root" $ "labels" .labels) | nindent 2 }}
spec: {{- toYaml $alerts | nindent 2 }}
{{- end }}
{{- end }}
