{{- $name := include "drey.name" . }}
# The service for clients. It contains only nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  {{- include "drey.metadata" (dict "root" $ "labels" .Values.service.labels "annotations" .Values.service.annotations) | nindent 2 }}
spec:
  type: {{ .Values.service.type }}
  {{- include "drey.ipFamilies" . }}
  selector: {{- include "drey.nodeLabels" . | nindent 4 }}
  ports:
    {{- range $port, $number := include "drey.clientPorts" . | fromYaml }}
    - {name: {{ $port }}, port: {{ $number }}}
    {{- end }}
---
# Gives each node a host name. Nodes need these names to become ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  {{- include "drey.metadata" (dict "root" $) | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  {{- include "drey.ipFamilies" . }}
  selector: {{- include "drey.nodeLabels" . | nindent 4 }}
  ports:
    {{- range $port, $number := include "drey.clientPorts" . | fromYaml }}
    - {name: {{ $port }}, port: {{ $number }}}
    {{- end }}
    {{- with include "drey.metricsPort" . }}
    - {name: metrics, port: {{ . }}}
    {{- end }}
{{- with (.Values.region).podServices }}
{{- $services := . }}
{{- range $ordinal := until (empty .type | ternary 0 (int $.Values.replicas)) }}
{{- $pod := printf "%s-%d" $name $ordinal }}
{{- $annotations := $services.annotations | default dict | toJson | replace "$(DREY_NAME)" $pod | fromJson }}
---
# Other regions reach one node here, also before it is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $pod }}
  {{- include "drey.metadata" (dict "root" $ "annotations" $annotations) | nindent 2 }}
spec:
  type: {{ $services.type }}
  publishNotReadyAddresses: true
  {{- include "drey.ipFamilies" $ }}
  selector: {statefulset.kubernetes.io/pod-name: {{ $pod }}}
  ports: [{name: drey, port: 9000}]
{{- end }}
{{- end }}
