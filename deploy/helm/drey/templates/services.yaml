{{- $name := include "drey.name" . }}
# The service for clients. It contains only nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "drey.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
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
  labels: {{- include "drey.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "drey.nodeLabels" . | nindent 4 }}
  ports:
    {{- range $port, $number := include "drey.clientPorts" . | fromYaml }}
    - {name: {{ $port }}, port: {{ $number }}}
    {{- end }}
    {{- with .Values.metrics.port }}
    - {name: metrics, port: {{ . }}}
    {{- end }}
