{{/* The parts of the Jobs that call the API of Kubernetes, with the functions of files/api.sh. */}}

{{/* An account with `name` and `metadata`, which has the rights of `rules`. */}}
{{- define "drey.apiAccount" -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ .name }}
  {{- .metadata | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ .name }}
  {{- .metadata | nindent 2 }}
rules: {{- .rules | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ .name }}
  {{- .metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ .name }}}
subjects: [{kind: ServiceAccount, name: {{ .name }}}]
{{- end }}

{{/* A pod of `account` that makes `calls`. Each is a list of a function and its arguments. */}}
{{- define "drey.apiPod" -}}
metadata: {{- include "drey.hookPodMetadata" .root | nindent 2 }}
spec:
  restartPolicy: {{ .restartPolicy }}
  serviceAccountName: {{ .account }}
  {{- set (include "drey.pod" .root | fromYaml) "automountServiceAccountToken" true | toYaml | nindent 2 }}
  containers:
    - name: api
      image: {{ (.root.Values.hooks).image | default "curlimages/curl:8.11.1" | quote }}
      {{- include "drey.container" .root | nindent 6 }}
      command: [sh, -c]
      args:
        - |
          {{- .root.Files.Get "files/api.sh" | nindent 10 }}
          {{- range .calls }}
          {{ first . }}{{ range rest . }} '{{ replace "'" `'\''` . }}'{{ end }}
          {{- end }}
      resources:
        requests: {cpu: 10m, memory: 128Mi}
        limits: {memory: 128Mi}
{{- end }}

{{/* The names of the members' claims, separated by spaces. */}}
{{- define "drey.claimNames" -}}
{{- range $ordinal := until (int .Values.replicas) -}}
{{ if $ordinal }} {{ end }}data-{{ include "drey.name" $ }}-{{ $ordinal }}
{{- end }}
{{- end }}

{{- define "drey.claimRule" -}}
- apiGroups: [""]
  resources: [persistentvolumeclaims]
  resourceNames: {{ include "drey.claimNames" . | splitList " " | toJson }}
  verbs: [get, patch]
{{- end }}
