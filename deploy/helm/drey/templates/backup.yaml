{{- with .Values.backup.to }}
{{- $args := list "backup" "to" . }}
{{- if ne . "none" }}
{{- $args = concat $args (list "--keep" $.Values.backup.keep) }}
{{- range $.Values.backup.encryptTo }}
{{- $args = concat $args (list "--encrypt-to" .) }}
{{- end }}
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "drey.name" $ }}-backup
  {{- include "drey.hookMetadata" (dict "root" $ "on" "post-install,post-upgrade,post-rollback" "weight" 3) | nindent 2 }}
spec:
  # The command fails until each node has restarted with the volume or the credentials.
  # These attempts last for about a day.
  backoffLimit: 300
  {{- $command := dict "name" "backup" "args" $args }}
  template: {{- include "drey.hookPod" (dict "root" $ "restartPolicy" "OnFailure" "commands" (list $command)) | nindent 4 }}
{{- end }}
