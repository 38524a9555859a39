{{- /* Refuses what values.schema.json cannot see, or could not explain. */}}
{{- $name := include "drey.name" . }}

{{- if not .Values.image.repository }}
{{- fail "image.repository is missing: add --set image.repository=REGISTRY/drey" }}
{{- end }}
{{- if gt (len $name) 52 }}
{{- fail (printf "the name %s has more than the 52 characters of a stateful set: shorten that of the release" $name) }}
{{- end }}
{{- if and .Values.tls.clientCertificates (not .Values.tls.existingSecret) }}
{{- fail "tls.clientCertificates needs tls.existingSecret" }}
{{- end }}
{{- if and (eq .Values.backup.to "/backup") (not .Values.backup.existingClaim) }}
{{- fail "backup.to=/backup needs backup.existingClaim, a volume that all nodes share" }}
{{- end }}
{{- if and .Values.metrics.podMonitor.enabled (not (include "drey.metricsPort" .)) }}
{{- fail "metrics.podMonitor needs metrics.port" }}
{{- end }}
{{- with .Values.service }}
{{- if and (not $.Values.ipv6) (or (has "IPv6" (.ipFamilies | default list)) (hasSuffix "DualStack" (toString .ipFamilyPolicy))) }}
{{- fail "a service with IPv6 needs ipv6=true" }}
{{- end }}
{{- end }}
{{- range $key := list "sentinel" "cluster" }}
{{- $listener := get $.Values.redis $key }}
{{- if and $listener.advertise (not $listener.port) }}
{{- fail (printf "redis.%s.advertise needs redis.%s.port" $key $key) }}
{{- end }}
{{- end }}

{{- with .Values.region }}
{{- if and .advertise (not (contains "$(DREY_NAME)" .advertise)) }}
{{- fail "region.advertise needs $(DREY_NAME), because each pod must have an address of its own" }}
{{- end }}
{{- if and .join (not (and .name $.Values.clusterSecret.existingSecret)) }}
{{- fail "region.join needs region.name, and the cluster's secret in clusterSecret.existingSecret" }}
{{- end }}
{{- /* A pod that has the name of a member in another region would replace that member while it is down. */}}
{{- if and .join $.Release.IsInstall (not (hasSuffix (printf "-%s" (.name | lower | replace "_" "-")) $name)) }}
{{- fail (printf "each member needs a name of its own: call this release drey-%s" (.name | lower | replace "_" "-")) }}
{{- end }}
{{- end }}

{{- $ports := compact (list 9000 (int (include "drey.metricsPort" .)) (int .Values.redis.sentinel.port) (int .Values.redis.cluster.port)) }}
{{- if ne (len $ports) (len (uniq $ports)) }}
{{- fail "metrics.port, redis.sentinel.port and redis.cluster.port must differ from each other, and from 9000" }}
{{- end }}

{{- $own := "^(name|listen|advertise|(data|log)-dir|initial-members|join|region|rejoin|replace-lost|non-voting|recover|memory|metrics-port|(cluster-secret|admin-token|tls|redis|sentinel).*)$" }}
{{- range $setting, $_ := .Values.settings }}
{{- if regexMatch $own $setting }}
{{- fail (printf "settings.%s is not allowed: the chart decides it, from its other values" $setting) }}
{{- end }}
{{- if not (contains (printf "\n#%s:" ($setting | lower | replace "_" "-")) ($.Files.Get "files/settings.yaml")) }}
{{- fail (printf "settings.%s is not a setting of drey: `drey config example yaml` lists them" $setting) }}
{{- end }}
{{- end }}

{{- range .Values.extraEnv }}
{{- $setting := trimPrefix "DREY_" .name | lower | replace "_" "-" }}
{{- if and (hasPrefix "DREY_" .name) (or (regexMatch $own $setting) (eq $setting "groups") (hasKey $.Values.settings $setting)) }}
{{- fail (printf "extraEnv must not have %s: the chart decides it, from its other values" .name) }}
{{- end }}
{{- end }}

{{- $volumes := list "data" "cluster" "admin" "tls" "backup" }}
{{- range .Values.extraVolumes }}
{{- if has .name $volumes }}
{{- fail (printf "extraVolumes: the name %s is taken" .name) }}
{{- end }}
{{- $volumes = append $volumes .name }}
{{- end }}
{{- range .Values.extraVolumeMounts }}
{{- if not (has .name $volumes) }}
{{- fail (printf "extraVolumeMounts: extraVolumes has no volume %s" .name) }}
{{- end }}
{{- if regexMatch "^/(data|run/secrets/drey)(/|$)" (clean .mountPath) }}
{{- fail (printf "extraVolumeMounts: %s would hide the node's own files" .mountPath) }}
{{- end }}
{{- end }}

{{- if .Release.IsInstall }}
{{- $claimed := include "drey.claimedPods" . | fromJsonArray }}
{{- range $pod := include "drey.surplusPods" . | fromJsonArray }}
{{- if has $pod $claimed }}
{{- $replicas := add1 (splitList "-" $pod | last) }}
{{- fail (printf "the claim data-%s is left from a cluster with more members: install with replicas=%d, and scale down afterwards" $pod $replicas) }}
{{- end }}
{{- end }}
{{- end }}
