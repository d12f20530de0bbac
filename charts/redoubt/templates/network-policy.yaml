{{- if and (eq .Values.topology "cluster") .Values.cluster.protectBus }}
{{- $this := list . "node" -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "redoubt.name" . }}-node
  {{- include "redoubt.metadata" $this | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "redoubt.selector" $this | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from: [{podSelector: {}}]
      ports: [{port: 6379}]
    - ports: [{port: 9121}]
    - from:
        - podSelector:
            matchLabels: {{- include "redoubt.selector" $this | nindent 14 }}
      ports: [{port: 16379}]
{{- end }}
