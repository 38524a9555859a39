{{- $verify := .Values.backup.verify | default dict }}
{{- if and $verify.schedule (ne .Values.backup.to "none") }}
{{- if and (without .Values.backup.encryptTo "none") (not $verify.existingKeySecret) }}
{{- fail "the verification of an encrypted backup needs backup.verify.existingKeySecret" }}
{{- end }}
{{- $args := list "backup" "verify" "--scratch" "/scratch" "--output" "text" }}
{{- $mounts := append .Values.extraVolumeMounts (dict "name" "drey-scratch" "mountPath" "/scratch") }}
{{- $volumes := append .Values.extraVolumes (dict "name" "drey-scratch" "emptyDir" dict) }}
{{- $envFrom := .Values.extraEnvFrom }}
{{- with .Values.backup.existingSecret }}
{{- $envFrom = append $envFrom (dict "secretRef" (dict "name" .)) }}
{{- end }}
{{- with .Values.backup.existingClaim }}
{{- $mounts = append $mounts (dict "name" "backup" "mountPath" "/backup" "readOnly" true) }}
{{- $volumes = append $volumes (dict "name" "backup" "persistentVolumeClaim" (dict "claimName" .)) }}
{{- end }}
{{- with $verify.existingKeySecret }}
{{- $args = concat $args (list "--key-file" "/run/secrets/drey/backup/key") }}
{{- $mounts = append $mounts (dict "name" "drey-key" "mountPath" "/run/secrets/drey/backup" "readOnly" true) }}
{{- $volumes = append $volumes (dict "name" "drey-key" "secret" (dict "secretName" . "defaultMode" 0440)) }}
{{- end }}
{{- /* The pod reaches the cluster as a hook does, and the store as a node does. */}}
{{- $command := dict "name" "verify" "args" $args "env" .Values.extraEnv }}
{{- $pod := include "drey.hookPod" (dict "root" . "restartPolicy" "Never" "commands" (list $command)) | fromYaml }}
{{- $container := first $pod.spec.containers }}
{{- $_ := set $container "envFrom" $envFrom }}
{{- $_ = set $container "resources" $verify.resources }}
{{- $_ = set $container "volumeMounts" (concat $container.volumeMounts $mounts) }}
{{- $_ = set $pod.spec "volumes" (concat $pod.spec.volumes $volumes) }}
{{- with .Values.serviceAccountName }}
{{- $_ = set $pod.spec "serviceAccountName" . }}
{{- end }}
apiVersion: batch/v1
kind: CronJob
metadata:
  # The name of a CronJob has 52 characters at most.
  name: {{ include "drey.name" . | trunc 45 }}-verify
  {{- include "drey.metadata" (dict "root" .) | nindent 2 }}
spec:
  schedule: {{ quote $verify.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 1
      template: {{ toJson $pod }}
{{- end }}
