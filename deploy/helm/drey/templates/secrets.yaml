{{- /* Without a server, the present secrets are unknown, and setup.yaml creates those that are missing. */}}
{{- if include "drey.hasServer" . }}
{{- $name := include "drey.name" . }}
{{- $cluster := dict "name" (printf "%s-cluster" $name) "key" "secret" "values" .Values.clusterSecret }}
{{- $admin := dict "name" (printf "%s-admin" $name) "key" "token" "values" .Values.adminToken }}
{{- range list $cluster $admin }}
{{- if not .values.existingSecret }}
{{- $present := lookup "v1" "Secret" $.Release.Namespace .name }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ .name }}
  # The volumes outlive the release, and their data has the hash of the token.
  {{- include "drey.metadata" (dict "root" $ "annotations" (dict "helm.sh/resource-policy" "keep")) | nindent 2 }}
data:
  {{ .key }}: {{ dig "data" .key (randAlphaNum 64 | b64enc) $present | quote }}
{{- end }}
{{- end }}
{{- end }}
