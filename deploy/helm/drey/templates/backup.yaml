{{- with .Values.backup.to }}
{{- $args := list "backup" "to" . }}
{{- if ne . "none" }}
{{- $args = concat $args (list "--keep" $.Values.backup.keep) }}
{{- with $.Values.backup.interval }}
{{- $args = concat $args (list "--interval" .) }}
{{- end }}
{{- range $.Values.backup.encryptTo }}
{{- $args = concat $args (list "--encrypt-to" .) }}
{{- end }}
{{- end }}
{{- $name := printf "%s-backup" (include "drey.name" $) }}
{{- $command := dict "name" "backup" "args" $args }}
{{- if include "drey.hasServer" $ }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  {{- include "drey.hookMetadata" (dict "root" $ "on" "post-install,post-upgrade,post-rollback" "weight" 3) | nindent 2 }}
spec:
  # The command fails until each node has restarted with the volume or the credentials.
  # These attempts last for about a day.
  backoffLimit: 300
  template: {{- include "drey.hookPod" (dict "root" $ "restartPolicy" "OnFailure" "commands" (list $command)) | nindent 4 }}
{{- else }}
{{- $key := toJson $args | sha256sum }}
# The Job of an earlier apply may still be retrying. It cannot start without its key in this map, so
# it does not bring back earlier settings.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  {{- include "drey.metadata" (dict "root" $) | nindent 2 }}
data: {{ dict $key "current" | toJson }}
---
{{- $_ := set $command "env" (list (dict "name" "SETTINGS" "valueFrom" (dict "configMapKeyRef" (dict "name" $name "key" $key)))) }}
{{- $pod := include "drey.hookPod" (dict "root" $ "restartPolicy" "OnFailure" "commands" (list $command)) }}
{{ include "drey.appliedJob" (dict "root" $ "name" "backup" "phase" "PostSync" "pod" $pod) }}
{{- end }}
{{- end }}
