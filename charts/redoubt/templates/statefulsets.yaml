{{- $isCluster := eq .Values.topology "cluster" }}
{{- $layout := printf "topology=%s, sentinel.masterName=%s" .Values.topology .Values.sentinel.masterName }}
{{- if $isCluster }}
{{- $layout = printf "topology=cluster, cluster.replicasPerShard=%v" .Values.cluster.replicasPerShard }}
{{- end }}
{{- $shards := int .Values.node.shards }}
{{- if or (and $shards (ne .Values.topology "node")) (and .Values.node.spread (not $shards)) }}
{{- fail "node.spread needs node.shards, which needs the topology node" }}
{{- else if $shards }}
{{- $layout = printf "%s, node.shards, node.spread=[%s]" $layout (.Values.node.spread | sortAlpha | join ",") }}
{{- if or (lt (int .Values.node.count) (mul 3 $shards)) (gt (int .Values.node.count) 33) }}
{{- fail (printf "node.count must be %d to 33 for %d shards" (mul 3 $shards) $shards) }}
{{- end }}
{{- else if and (eq .Values.topology "node") (or (lt (int .Values.node.count) 3) (gt (int .Values.node.count) 7)) }}
{{- fail "node.count must be 3 to 7 in the topology node" }}
{{- end }}
{{- range $component := include "redoubt.sets" . | fromJsonArray }}
{{- $this := list $ $component }}
{{- $name := printf "%s-%s" (include "redoubt.name" $) $component }}
{{- $storage := (get $.Values $component).storage }}
{{- $installed := lookup "apps/v1" "StatefulSet" $.Release.Namespace $name | dig "metadata" "annotations" "redoubt/layout" $layout }}
{{- if ne $installed $layout }}
{{- fail (printf "this release was installed with %s, which cannot change: install another release and migrate the data" $installed) }}
{{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  {{- include "redoubt.metadata" $this | nindent 2 }}
spec:
  clusterIP: None
  # A pod becomes ready only after its peers have reached it by name.
  publishNotReadyAddresses: true
  selector: {{- include "redoubt.selector" $this | nindent 4 }}
  ports:
    - {name: redis, port: {{ include "redoubt.port" $this }}, targetPort: redis}
    {{- if include "redoubt.isMachine" $this }}
    - {name: data, port: 6380, targetPort: data}
    - {name: sentinel, port: 26379, targetPort: sentinel}
    {{- end }}
    - {name: http, port: 9121, targetPort: http}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  {{- include "redoubt.metadata" $this | nindent 2 }}
  annotations:
    redoubt/layout: {{ quote $layout }}
    {{- with include "redoubt.guardedSince" $this }}
    redoubt/guarded-since: {{ quote . }}
    {{- end }}
spec:
  serviceName: {{ $name }}
  replicas: {{ include "redoubt.count" $this }}
  # No pod becomes ready alone. Updates still replace one pod at a time, and rollout-guard.yaml makes them wait.
  podManagementPolicy: Parallel
  minReadySeconds: {{ $.Values.minReadySeconds }}
  selector:
    matchLabels: {{- include "redoubt.selector" $this | nindent 6 }}
  template: {{- include "redoubt.pod" $this | nindent 4 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ quote $storage.size }}
{{- end }}
