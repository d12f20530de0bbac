{{- $this := list . (eq .Values.topology "node" | ternary "node" "router") -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "redoubt.name" . }}
  {{- include "redoubt.metadata" $this | nindent 2 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "redoubt.selector" $this | nindent 4 }}
  ports:
    - {name: redis, port: {{ .Values.service.port }}, targetPort: redis}
{{- if ne .Values.topology "node" }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "redoubt.name" . }}-router
  {{- include "redoubt.metadata" $this | nindent 2 }}
spec:
  replicas: {{ .Values.router.count }}
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  selector:
    matchLabels: {{- include "redoubt.selector" $this | nindent 6 }}
  template: {{- include "redoubt.pod" $this | nindent 4 }}
{{- end }}
