{{- if .Values.backup.to }}
{{- $this := list . "backup" -}}
{{- if not (or (hasPrefix "s3://" .Values.backup.to) .Values.backup.extraVolumeMounts) }}
{{- fail "backup.to must be an s3:// URL, or a directory in backup.extraVolumeMounts" }}
{{- end }}
{{- if ne .Values.topology "node" }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "redoubt.name" . }}-backup
  {{- include "redoubt.metadata" $this | nindent 2 }}
spec:
  replicas: {{ .Values.backup.count }}
  selector:
    matchLabels: {{- include "redoubt.selector" $this | nindent 6 }}
  template: {{- include "redoubt.pod" $this | nindent 4 }}
{{- end }}
{{- end }}
