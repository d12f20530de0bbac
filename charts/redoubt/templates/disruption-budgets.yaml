{{- range concat (include "redoubt.sets" . | fromJsonArray) (eq .Values.topology "node" | ternary list (list "router")) }}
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
