{{- /*
A node reads two ConfigMaps when it starts. NAME-founders lets the first pods found a cluster. Once
they have, a hook creates NAME-founded, which overrides it: from then on, a pod without data can
only join. Helm leaves the objects of hooks alone, so that one outlives rollbacks and the release.
Without a server, setup.yaml creates both.
*/}}
{{- if include "drey.hasServer" . }}
{{- $name := include "drey.name" . }}
{{- $isFounded := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-founded" $name) }}
{{- $startsAnew := and .Release.IsInstall (not (include "drey.claimedPods" . | fromJsonArray)) }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-founders
  {{- include "drey.metadata" (dict "root" $) | nindent 2 }}
data: {{- include "drey.foundersData" . | nindent 2 }}

{{- if and $isFounded $startsAnew }}
---
# The volumes of the earlier cluster are gone. This hook only deletes the object of its name.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-founded
  {{- include "drey.hookMetadata" (dict "root" $ "on" "pre-install" "weight" 0) | nindent 2 }}
{{- end }}

{{- if or (not $isFounded) $startsAnew }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-founding
  # An upgrade may mend an installation that failed.
  {{- include "drey.hookMetadata" (dict "root" $ "on" "post-install,post-upgrade" "weight" 1) | nindent 2 }}
spec:
  backoffLimit: 20
  {{- $wait := dict "name" "wait" "args" (list "cluster" "--check") }}
  template: {{- include "drey.hookPod" (dict "root" . "restartPolicy" "OnFailure" "commands" (list $wait)) | nindent 4 }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-founded
  {{- include "drey.hookMetadata" (dict "root" $ "on" "post-install,post-upgrade" "weight" 2 "delete" "before-hook-creation") | nindent 2 }}
data: {{- include "drey.foundedData" . | nindent 2 }}
{{- end }}
{{- end }}
