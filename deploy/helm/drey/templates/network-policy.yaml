{{- if (.Values.networkPolicy).enabled }}
{{- $policy := .Values.networkPolicy }}
{{- $release := dict "matchLabels" (include "drey.labels" . | fromYaml) }}
{{- $members := prepend ($policy.members | default list) (dict "podSelector" $release) }}
{{- /* An empty list of peers would admit everybody. */}}
{{- $namespace := list (dict "podSelector" dict) }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "drey.name" . }}
  {{- include "drey.metadata" (dict "root" $) | nindent 2 }}
spec:
  podSelector: {{ toJson $release }}
  policyTypes: [Ingress{{ if $policy.egress }}, Egress{{ end }}]
  ingress:
    # Members and hooks.
    - from: {{ toJson $members }}
      ports: [{port: 9000}]
    - from: {{ $policy.clients | default $namespace | toJson }}
      ports:
        {{- range include "drey.clientPorts" . | fromYaml }}
        - port: {{ . }}
        {{- end }}
    {{- with include "drey.metricsPort" . }}
    - from: {{ $policy.monitors | default $namespace | toJson }}
      ports: [{port: {{ . }}}]
    {{- end }}
  {{- with $policy.egress }}
  egress:
    - to: {{ toJson $members }}
      ports: [{port: 9000}]
    - ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}]
    {{- range . }}
    - {{ toJson . }}
    {{- end }}
  {{- end }}
{{- end }}
