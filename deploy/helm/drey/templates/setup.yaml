{{- /*
`helm template` cannot know what exists, and `kubectl apply` overwrites all that it is given. So the
output has neither the secrets nor the ConfigMaps of founding.yaml. This Job creates those that are
missing, and has no right to change them. No node starts before the Job has run once.
*/}}
{{- define "drey.setupRules" -}}
{{ include "drey.claimRule" . }}
- {apiGroups: [""], resources: [configmaps], verbs: [create]}
- {apiGroups: [""], resources: [configmaps], resourceNames: [{{ include "drey.name" . }}-founded], verbs: [get]}
{{- if not (and .Values.clusterSecret.existingSecret .Values.adminToken.existingSecret) }}
- {apiGroups: [""], resources: [secrets], verbs: [create]}
{{- end }}
{{- end }}

{{- if not (include "drey.hasServer" .) }}
{{- $name := include "drey.name" . }}
{{- $metadata := include "drey.metadata" (dict "root" .) }}
{{- /* Some tools prune the objects that have this label and are not in the output. */}}
{{- $kept := fromYaml $metadata }}
{{- $_ := unset $kept.labels "app.kubernetes.io/instance" }}

{{- $calls := list }}
{{- if not .Values.clusterSecret.existingSecret }}
{{- $calls = append $calls (list "create_secret" (set $kept "name" (include "drey.clusterSecret" .) | toJson) "secret") }}
{{- end }}
{{- if not .Values.adminToken.existingSecret }}
{{- $calls = append $calls (list "create_secret" (set $kept "name" (include "drey.adminSecret" .) | toJson) "token") }}
{{- end }}
{{- $founders := dict "metadata" (set $kept "name" (printf "%s-founders" $name)) "data" (include "drey.foundersData" . | fromYaml) | toJson }}
{{- $founded := dict "metadata" (set $kept "name" (printf "%s-founded" $name)) "data" (include "drey.foundedData" . | fromYaml) | toJson }}
{{- $calls = concat $calls (list
  (list "create" "configmaps" $founders)
  (list "end_bootstrap" (printf "%s-founded" $name) $founded (include "drey.seeds" . | replace "," " "))
  (list "grow_claims" .Values.storage.size (include "drey.claimNames" .))) }}

{{- $account := printf "%s-setup" $name }}
{{- $pod := include "drey.apiPod" (dict "root" . "account" $account "restartPolicy" "OnFailure" "calls" $calls) }}
{{ include "drey.apiAccount" (dict "name" $account "metadata" $metadata "rules" (include "drey.setupRules" .)) }}
---
{{ include "drey.appliedJob" (dict "root" . "name" "setup" "phase" "Sync" "pod" $pod) }}
{{- end }}
