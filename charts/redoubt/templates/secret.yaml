{{- if and .Values.auth.password .Values.auth.existingSecret }}
{{- fail "set only one of auth.password and auth.existingSecret" }}
{{- end }}
{{- if and .Values.auth.enabled (not .Values.auth.existingSecret) }}
{{- $name := include "redoubt.name" . }}
{{- $installed := lookup "v1" "Secret" .Release.Namespace $name | dig "data" "password" "" -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  {{- include "redoubt.metadata" (list . "node") | nindent 2 }}
  annotations:
    # Like the volumes, it outlives the release.
    helm.sh/resource-policy: keep
data:
  password: {{ coalesce (b64enc .Values.auth.password) $installed (randAlphaNum 32 | b64enc) | quote }}
{{- end }}
{{- range $component := list "node" "sentinel" }}
{{- with include "redoubt.secretConfig" (list $ $component) | fromJson }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "redoubt.name" $ }}-{{ $component }}-config
  {{- include "redoubt.metadata" (list $ $component) | nindent 2 }}
data: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
