{{- $name := include "drey.name" . }}
{{- $redis := .Values.redis }}
{{- $region := .Values.region | default dict }}
{{- $secrets := dict "cluster" (include "drey.clusterSecret" .) "admin" (include "drey.adminSecret" .) }}
{{- $settings := dict
  "advertise" ($region.advertise | default (printf "$(DREY_NAME).%s:9000" (include "drey.domain" .)))
  "region" $region.name
  "rejoin" $region.rejoin
  "listen" (and .Values.ipv6 "[::]:9000")
  "replace-lost" true
  "cluster-secret-file" "/run/secrets/drey/cluster/secret"
  "admin-token-file" "/run/secrets/drey/admin/token"
  "metrics-port" (include "drey.metricsPort" .)
  "redis-advertise" $redis.advertise
  "sentinel-names" (join "," $redis.sentinel.names)
  "sentinel-port" $redis.sentinel.port
  "sentinel-advertise" $redis.sentinel.advertise
  "redis-cluster-port" $redis.cluster.port
  "redis-cluster-advertise" $redis.cluster.advertise }}
{{- range $setting, $value := $settings }}
{{- if not $value }}{{ $_ := unset $settings $setting }}{{ end }}
{{- end }}
{{- with .Values.tls.existingSecret }}
{{- $_ := set $secrets "tls" . }}
{{- $_ := set $settings "tls-cert" "/run/secrets/drey/tls/tls.crt" }}
{{- $_ := set $settings "tls-key" "/run/secrets/drey/tls/tls.key" }}
{{- end }}
{{- if .Values.tls.clientCertificates }}
{{- $_ := set $settings "tls-ca" "/run/secrets/drey/tls/ca.crt" }}
{{- end }}
{{- /* A node refuses these two options together. */}}
{{- if eq (get .Values.settings "allow-anonymous" | toString) "true" }}
{{- $_ := unset $settings "admin-token-file" }}
{{- end }}
{{- range $setting, $value := .Values.settings }}
{{- $_ := set $settings $setting $value }}
{{- end }}
{{- /* Only a new cluster takes this option, so founding.yaml has it. */}}
{{- $_ := unset $settings "groups" }}
{{- /* These override both ConfigMaps. An empty variable counts as unset. */}}
{{- with $region.join }}
{{- $_ := set $settings "join" (append . (include "drey.seeds" $) | join ",") }}
{{- $_ := set $settings "initial-members" "" }}
{{- $_ := set $settings "groups" "" }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  {{- include "drey.metadata" (dict "root" $) | nindent 2 }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ .Values.replicas }}
  # A pod becomes ready only together with a majority, so none may wait for another.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "drey.nodeLabels" . | nindent 6 }}
  # Nothing in the template depends on `replicas`, so scaling restarts no pod.
  template:
    metadata:
      {{- include "drey.metadata" (dict "root" $ "component" "node" "labels" .Values.podLabels "annotations" .Values.podAnnotations) | nindent 6 }}
    spec:
      {{- include "drey.pod" . | nindent 6 }}
      {{- with .Values.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      {{- include "drey.placement" . | nindent 6 }}
      containers:
        - name: drey
          image: {{ include "drey.image" . | quote }}
          {{- include "drey.container" . | nindent 10 }}
          args: [start]
          envFrom:
            {{- range .Values.extraEnvFrom }}
            - {{ toJson . }}
            {{- end }}
            {{- with .Values.backup.existingSecret }}
            - secretRef: {name: {{ quote . }}}
            {{- end }}
            # The second overrides the first, once it exists.
            - configMapRef: {name: {{ $name }}-founders}
            - configMapRef: {name: {{ $name }}-founded, optional: true}
          env:
            - name: DREY_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            # Some sandboxes hide the limit of the cgroup.
            - name: DREY_MEMORY
              valueFrom: {resourceFieldRef: {resource: limits.memory, divisor: "1"}}
            {{- range .Values.extraEnv }}
            - {{ toJson . }}
            {{- end }}
            {{- range $setting, $value := $settings }}
            - name: DREY_{{ $setting | upper | replace "-" "_" }}
              {{- /* `quote` alone would write a large number with an exponent. */}}
              value: {{ kindIs "string" $value | ternary $value (toJson $value) | quote }}
            {{- end }}
          ports:
            {{- range $port, $number := include "drey.clientPorts" . | fromYaml }}
            - {name: {{ $port }}, containerPort: {{ $number }}}
            {{- end }}
            {{- with include "drey.metricsPort" . }}
            - {name: metrics, containerPort: {{ . }}}
            {{- end }}
          {{- $live := dict "path" "/livez" "port" "drey" }}
          {{- $ready := dict "path" "/readyz" "port" "drey" }}
          # A node with a large log reads it before it listens. A node that copies data is live, but not ready.
          startupProbe: {{ mergeOverwrite (dict "httpGet" (deepCopy $live) "periodSeconds" 2 "failureThreshold" 43200) .Values.probes.startup | toJson }}
          # A restart does not help a node that waits for a majority.
          livenessProbe: {{ mergeOverwrite (dict "httpGet" $live "timeoutSeconds" 5 "failureThreshold" 6) .Values.probes.liveness | toJson }}
          readinessProbe: {{ mergeOverwrite (dict "httpGet" $ready "periodSeconds" 2 "timeoutSeconds" 2) .Values.probes.readiness | toJson }}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: data, mountPath: /data}
            {{- range $volume, $_ := $secrets }}
            - {name: {{ $volume }}, mountPath: /run/secrets/drey/{{ $volume }}, readOnly: true}
            {{- end }}
            {{- if .Values.backup.existingClaim }}
            - {name: backup, mountPath: /backup}
            {{- end }}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        {{- range $volume, $secret := $secrets }}
        - name: {{ $volume }}
          secret: {secretName: {{ quote $secret }}, defaultMode: 0440}
        {{- end }}
        {{- with .Values.backup.existingClaim }}
        - name: backup
          persistentVolumeClaim: {claimName: {{ quote . }}}
        {{- end }}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
  # A policy that deletes the claims of pods that go would delete all data on `kubectl scale
  # --replicas=0`. So scale-down.yaml deletes claims, and only those of removed members.
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {{- include "drey.claim" . | nindent 8 }}
