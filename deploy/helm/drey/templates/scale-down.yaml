{{- /*
Removes the members beyond `replicas` before their pods go, and deletes their claims afterwards,
because no node can start from the data of a removed one. Each step can be repeated.

An upgrade does this for the pods that have a claim, so that one which only mends a cluster needs no
majority. A rollback runs the hooks that were rendered for its target, when nobody knew how large
the cluster would become. So those cover all possible pods.

`helm template` renders none of this, because kubectl would take the hooks for ordinary objects.
*/}}
{{- if include "drey.hasServer" . }}
{{- $name := include "drey.name" . }}
{{- $claimed := include "drey.claimedPods" . | fromJsonArray }}
{{- $surplus := include "drey.surplusPods" . | fromJsonArray }}
{{- $leaving := list }}
{{- range $surplus }}
{{- if has . $claimed }}{{ $leaving = append $leaving . }}{{ end }}
{{- end }}

{{- range $event, $pods := dict "upgrade" $leaving "rollback" $surplus }}
{{- /* Without a majority, this read fails. A removal would wait, and take effect long after Helm has given up. */}}
{{- $commands := list (dict "name" "majority" "args" (list "ls")) }}
{{- range $pod := $pods }}
{{- $commands = append $commands (dict "name" $pod "args" (list "remove" $pod "--if-member") "waits" true) }}
{{- end }}
{{- /* The second Job is for a new pod that has joined between the first one and its own end. */}}
{{- range $phase, $job := dict "pre" "remove" "post" "recheck" }}
{{- if $pods }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-{{ $job }}
  {{- include "drey.hookMetadata" (dict "root" $ "on" (printf "%s-%s" $phase $event) "weight" -2) | nindent 2 }}
spec:
  # The Job has no deadline, because a removal waits until the remaining members have the data.
  backoffLimit: 1
  template: {{- include "drey.hookPod" (dict "root" $ "restartPolicy" "Never" "commands" $commands) | nindent 4 }}
{{- end }}
{{- end }}

{{- range $pod := $pods }}
{{- $claim := include "drey.claim" $ | fromYaml }}
{{- with lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s" $pod) }}
{{- /* Helm may apply the hook to the claim while that still terminates, and a claim cannot shrink. */}}
{{- $_ := set $claim "resources" .spec.resources }}
{{- end }}
---
# This hook only deletes the object of its name. That needs no kubectl, and no rights for a pod.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-{{ $pod }}
  {{- include "drey.hookMetadata" (dict "root" $ "on" (printf "post-%s" $event) "weight" -1 "delete" "before-hook-creation,hook-succeeded,hook-failed") | nindent 2 }}
spec: {{ toJson $claim }}
{{- end }}
{{- end }}
{{- end }}
