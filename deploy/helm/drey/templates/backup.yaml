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
  labels: {{- include "drey.labels" $ | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-weight: "3"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  # The command fails until each node has restarted with the volume or the credentials.
  backoffLimit: 20
  {{- $command := dict "name" "backup" "args" $args }}
  template: {{- include "drey.hookPod" (dict "root" $ "restartPolicy" "OnFailure" "commands" (list $command)) | nindent 4 }}
{{- end }}
