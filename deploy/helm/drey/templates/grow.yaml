{{- /*
Expands the claims when an upgrade raises storage.size. The claim template of a stateful set cannot
change, but a pod that loses its volume needs the new size, too. So the hook then deletes the
stateful set without its pods, and the one that Helm creates adopts them.
*/}}
{{- define "drey.growRules" -}}
{{ include "drey.claimRule" . }}
- {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ include "drey.name" . }}], verbs: [get, delete]}
{{- end }}

{{- $name := include "drey.name" . }}
{{- $size := .Values.storage.size }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $present := (first .spec.volumeClaimTemplates).spec }}
{{- $growth := sub (include "drey.bytes" $size) (include "drey.bytes" $present.resources.requests.storage) }}
{{- if lt $growth 0 }}
{{- fail (printf "storage.size is %s, but volumes cannot shrink: set it to at least %s" $size $present.resources.requests.storage) }}
{{- end }}
{{- if ne ($present.storageClassName | default "") ($.Values.storage.className | default "") }}
{{- fail (printf "storage.className cannot change: set it to %q" ($present.storageClassName | default "")) }}
{{- end }}
{{- if gt $growth 0 }}
{{- $account := printf "%s-grow" $name }}
{{- $metadata := include "drey.hookMetadata" (dict "root" $ "on" "pre-upgrade" "weight" 0) }}
{{ include "drey.apiAccount" (dict "name" $account "metadata" $metadata "rules" (include "drey.growRules" $)) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-grow
  {{- include "drey.hookMetadata" (dict "root" $ "on" "pre-upgrade" "weight" 1) | nindent 2 }}
spec:
  # The Job ends within Helm's default timeout, so that it deletes nothing after Helm has given up.
  # It only requests the expansion, and does not wait for it.
  activeDeadlineSeconds: 280
  backoffLimit: 1
  {{- $calls := list (list "grow_claims" $size (include "drey.claimNames" $)) (list "orphan_pods" $name) }}
  template: {{- include "drey.apiPod" (dict "root" $ "account" $account "restartPolicy" "Never" "calls" $calls) | nindent 4 }}
{{- end }}
{{- end }}
