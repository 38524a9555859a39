{{/*
`helm upgrade --reuse-values` takes the defaults of the chart that installed the release. So the
templates must work without the values that earlier charts lack: hence `(.Values.hooks).labels`.
*/}}

{{/* The name of the stateful set and of the service for clients. All other names begin with it. */}}
{{- define "drey.name" -}}
{{ .Release.Name }}{{ if not (contains "drey" .Release.Name) }}-drey{{ end }}
{{- end }}

{{- define "drey.labels" -}}
app.kubernetes.io/name: drey
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* Selects the nodes, without the pods of hooks. */}}
{{- define "drey.nodeLabels" -}}
{{ include "drey.labels" . }}
app.kubernetes.io/component: node
{{- end }}

{{/* Not empty if Helm reaches a server, which even returns an empty list as an object. Empty in `helm template`. */}}
{{- define "drey.hasServer" -}}
{{ if lookup "v1" "PersistentVolumeClaim" .Release.Namespace "" }}true{{ end }}
{{- end }}

{{/* The `labels` and `annotations` of an object, or of a `component`'s pod, with the common ones. The chart's own win. */}}
{{- define "drey.metadata" -}}
{{- $values := .root.Values }}
{{- $own := include "drey.labels" .root | fromYaml }}
{{- with .component }}{{ $_ := set $own "app.kubernetes.io/component" . }}{{ end }}
{{- /* The nodes' host names contain the namespace, so kubectl must not choose another. Pods inherit it. */}}
{{- if not .component -}}
namespace: {{ quote .root.Release.Namespace }}
{{ end -}}
labels: {{ merge $own (.labels | default dict) ($values.commonLabels | default dict) | toJson }}
{{- with merge (dict) (.annotations | default dict) ($values.commonAnnotations | default dict) }}
annotations: {{ toJson . }}
{{- end }}
{{- end }}

{{/* The same for a hook, which runs `on` these events, in the order of `weight`. */}}
{{- define "drey.hookMetadata" -}}
{{- $hooks := .root.Values.hooks | default dict }}
{{- $own := dict
  "helm.sh/hook" .on
  "helm.sh/hook-weight" (toString .weight)
  "helm.sh/hook-delete-policy" (.delete | default "before-hook-creation,hook-succeeded") }}
{{- include "drey.metadata" (dict "root" .root "labels" $hooks.labels "annotations" (merge $own ($hooks.annotations | default dict))) }}
{{- end }}

{{- define "drey.hookPodMetadata" -}}
{{- include "drey.metadata" (dict "root" . "component" "hook" "labels" (.Values.hooks).podLabels "annotations" (.Values.hooks).podAnnotations) }}
{{- end }}

{{/* What follows a pod's name in its host name. Clients in other namespaces are sent there, too. */}}
{{- define "drey.domain" -}}
{{ include "drey.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The addresses of the first three nodes, also with one replica: the list is saved once, and the cluster may grow. */}}
{{- define "drey.seeds" -}}
{{- range $ordinal := until 3 -}}
{{ if $ordinal }},{{ end }}{{ include "drey.name" $ }}-{{ $ordinal }}.{{ include "drey.domain" $ }}:9000
{{- end }}
{{- end }}

{{- define "drey.clusterSecret" -}}
{{ .Values.clusterSecret.existingSecret | default (printf "%s-cluster" (include "drey.name" .)) }}
{{- end }}

{{- define "drey.adminSecret" -}}
{{ .Values.adminToken.existingSecret | default (printf "%s-admin" (include "drey.name" .)) }}
{{- end }}

{{/* The port for metrics, or nothing if it is closed. */}}
{{- define "drey.metricsPort" -}}
{{- if hasKey .Values.metrics "port" }}{{ with .Values.metrics.port }}{{ . }}{{ end }}
{{- else if .Values.metrics.podMonitor.enabled }}9001{{ end }}
{{- end }}

{{/* The ports for clients, as a map from name to number. */}}
{{- define "drey.clientPorts" -}}
drey: 9000
{{- with .Values.redis.sentinel.port }}
sentinel: {{ . }}
{{- end }}
{{- with .Values.redis.cluster.port }}
redis-cluster: {{ . }}
{{- end }}
{{- end }}

{{/* The names of the pods that have a claim at present, as a JSON list. Empty without a server. */}}
{{- define "drey.claimedPods" -}}
{{- $pods := list }}
{{- range $ordinal := until 7 }}
{{- $pod := printf "%s-%d" (include "drey.name" $) $ordinal }}
{{- if lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s" $pod) }}
{{- $pods = append $pods $pod }}
{{- end }}
{{- end }}
{{- toJson $pods }}
{{- end }}

{{/* The names of the pods beyond `replicas`, whether they exist or not, as a JSON list. The last is first. */}}
{{- define "drey.surplusPods" -}}
{{- $pods := list }}
{{- range $ordinal := untilStep (int .Values.replicas) 7 1 }}
{{- $pods = prepend $pods (printf "%s-%d" (include "drey.name" $) $ordinal) }}
{{- end }}
{{- toJson $pods }}
{{- end }}

{{/* The fields that the pods of nodes and of hooks share. */}}
{{- define "drey.pod" -}}
automountServiceAccountToken: false
# The links of a service named drey would be variables that begin with DREY_.
enableServiceLinks: false
securityContext: {{ toJson .Values.podSecurityContext }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- range $field := list "nodeSelector" "tolerations" "priorityClassName" }}
{{- with get $.Values $field }}
{{ $field }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{- define "drey.image" -}}
{{- with .Values.image }}
{{- .repository }}{{ if .digest }}@{{ .digest }}{{ else }}:{{ .tag | default $.Chart.AppVersion }}{{ end }}
{{- end }}
{{- end }}

{{/* The fields that all containers share. */}}
{{- define "drey.container" -}}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/*
The pod of a hook, which runs `commands` one after the other as an administrator. Each has a name and
args, perhaps env, and a time limit unless it `waits`.
*/}}
{{- define "drey.hookPod" -}}
metadata: {{- include "drey.hookPodMetadata" .root | nindent 2 }}
spec:
  restartPolicy: {{ .restartPolicy }}
  {{- include "drey.pod" .root | nindent 2 }}
  {{- range $field, $commands := dict "initContainers" (initial .commands) "containers" (list (last .commands)) }}
  {{- with $commands }}
  {{ $field }}:
    {{- range . }}
    - name: {{ .name }}
      image: {{ include "drey.image" $.root | quote }}
      {{- include "drey.container" $.root | nindent 6 }}
      args: {{ toJson .args }}
      env:
        - {name: DREY_SERVER, value: {{ include "drey.seeds" $.root | quote }}}
        - {name: DREY_CLUSTER_SECRET_FILE, value: /run/secrets/drey/cluster/secret}
        {{- range .env }}
        - {{ toJson . }}
        {{- end }}
        {{- if not .waits }}
        - {name: DREY_TIMEOUT, value: 20s}
        {{- end }}
      resources:
        requests: {cpu: 10m, memory: 128Mi}
        limits: {memory: 128Mi}
      volumeMounts: [{name: cluster, mountPath: /run/secrets/drey/cluster, readOnly: true}]
    {{- end }}
  {{- end }}
  {{- end }}
  volumes:
    - name: cluster
      secret: {secretName: {{ include "drey.clusterSecret" .root | quote }}, defaultMode: 0440}
{{- end }}

{{- define "drey.claim" -}}
accessModes: [ReadWriteOnce]
resources: {requests: {storage: {{ .Values.storage.size }}}}
{{- with .Values.storage.className }}
storageClassName: {{ quote . }}
{{- end }}
{{- end }}

{{/*
Spreads the nodes. The scheduler ignores all of a pod's soft spread constraints on a machine that lacks
the label of one of them. So the preference for zones is an anti-affinity, which needs no label.
*/}}
{{- define "drey.placement" -}}
{{- $zone := "topology.kubernetes.io/zone" }}
{{- $machine := "kubernetes.io/hostname" }}
{{- $selector := dict "matchLabels" (include "drey.nodeLabels" . | fromYaml) }}
{{- $affinity := deepCopy (.Values.affinity | default dict) }}
{{- $apart := $affinity.podAntiAffinity | default dict }}
{{- $terms := $apart.preferredDuringSchedulingIgnoredDuringExecution | default list }}
{{- range list $machine $zone }}
{{- $terms = append $terms (dict "weight" 100 "podAffinityTerm" (dict "topologyKey" . "labelSelector" $selector)) }}
{{- end }}
{{- $_ := set $apart "preferredDuringSchedulingIgnoredDuringExecution" $terms -}}
affinity: {{ set $affinity "podAntiAffinity" $apart | toJson }}
topologySpreadConstraints:
  {{- range $key, $rule := dict $zone .Values.spread.zones $machine .Values.spread.machines }}
  {{- if or (eq $key $machine) (eq $rule "DoNotSchedule") }}
  - maxSkew: 1
    topologyKey: {{ $key }}
    whenUnsatisfiable: {{ $rule }}
    labelSelector: {{ toJson $selector }}
  {{- end }}
  {{- end }}
{{- end }}

{{/* Both services have the same families, because Redis clients are sent from one to the other. */}}
{{- define "drey.ipFamilies" -}}
{{- range $field := list "ipFamilyPolicy" "ipFamilies" }}
{{- with get $.Values.service $field }}
  {{ $field }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{/* The bytes of a quantity. The API server changes its form: 1.5Gi becomes 1536Mi. */}}
{{- define "drey.bytes" -}}
{{- $units := dict "m" 0.001 "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 }}
{{- mulf (regexFind "^[0-9.]+" .) (regexFind "[a-zA-Z]*$" . | get $units) | int64 }}
{{- end }}

{{/* The variables that let the first pods bootstrap a cluster. */}}
{{- define "drey.foundersData" -}}
{{- $name := include "drey.name" . }}
{{- $founders := list }}
{{- range $ordinal := until (int .Values.replicas) }}
{{- $founders = append $founders (printf "%s-%d=%s-%d.%s:9000" $name $ordinal $name $ordinal (include "drey.domain" $)) }}
{{- end }}
{{- $present := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-founders" $name) -}}
# All founders need the same list, so it does not follow `replicas`.
DREY_INITIAL_MEMBERS: {{ dig "data" "DREY_INITIAL_MEMBERS" (join "," $founders) $present | quote }}
{{- with .Values.settings.groups }}
DREY_GROUPS: {{ quote . }}
{{- end }}
{{- end }}

{{/* The variables that override those of the founders, so that a pod without data can only join. */}}
{{- define "drey.foundedData" -}}
# An empty variable counts as unset.
DREY_INITIAL_MEMBERS: ""
DREY_GROUPS: ""
DREY_JOIN: {{ include "drey.seeds" . | quote }}
{{- end }}

{{/*
A Job for `kubectl apply`, with this `pod`. A Job's pod cannot change, so its hash is in the name. The
Job is deleted when it ends, so each apply runs it again. Argo CD runs it as a hook of `phase`.
*/}}
{{- define "drey.appliedJob" -}}
{{- $hooks := .root.Values.hooks | default dict }}
{{- $annotations := merge (dict "argocd.argoproj.io/hook" .phase) ($hooks.annotations | default dict) -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "drey.name" .root | trunc 47 }}-{{ .name }}-{{ sha256sum .pod | trunc 8 }}
  {{- include "drey.metadata" (dict "root" .root "labels" $hooks.labels "annotations" $annotations) | nindent 2 }}
spec:
  ttlSecondsAfterFinished: 0
  backoffLimit: 300
  template: {{- .pod | nindent 4 }}
{{- end }}
