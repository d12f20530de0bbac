{{- range eq .Values.topology "cluster" | ternary (list "node" "router") (list "node" "sentinel" "router") }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "redoubt.name" $ }}-{{ . }}
  {{- include "redoubt.metadata" (list $ .) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "redoubt.selector" (list $ .) | nindent 6 }}
{{- end }}
