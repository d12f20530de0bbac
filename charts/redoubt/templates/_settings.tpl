{{/* What each component is started with. */}}

{{- define "redoubt.node.variables" -}}
{{- $host := printf "$(POD_NAME).%s" (include "redoubt.domain" (list . "node")) -}}
{{- with .Values.replicationMode }}
REDOUBT_REPLICATION_MODE: {{ . }}
{{- end }}
{{- if eq .Values.topology "cluster" }}
REDOUBT_CLUSTER_JOIN: true
REDIS_NODES: {{ include "redoubt.addresses" (list . "node") }}
REDIS_CLUSTER_REPLICAS: {{ .Values.cluster.replicasPerShard }}
REDOUBT_CLUSTER_ANNOUNCE_HOSTNAME: {{ $host }}
REDOUBT_CLUSTER_NODE_TIMEOUT: {{ int .Values.downAfterMs | default 5000 }}
{{- /* A shard keeps its pods, so that removing the last pods removes exactly the last shard. */}}
REDOUBT_CLUSTER_ALLOW_REPLICA_MIGRATION: false
REDOUBT_TLS_CLUSTER: {{ .Values.tls.enabled }}
{{- else }}
REDOUBT_SENTINELS: {{ include "redoubt.addresses" (list . "sentinel") }}
REDIS_MASTER_SET: {{ .Values.sentinel.masterName | quote }}
REDOUBT_REPLICA_ANNOUNCE_IP: {{ $host }}
{{- end }}
{{- end -}}

{{- define "redoubt.sentinel.variables" -}}
REDIS_MASTER_SET: {{ .Values.sentinel.masterName | quote }}
REDIS_MASTER_HOST: {{ include "redoubt.name" . }}-node-0.{{ include "redoubt.domain" (list . "node") }}
REDIS_SENTINEL_QUORUM: {{ div .Values.sentinel.count 2 | add1 }}
REDOUBT_SENTINEL_DOWN_AFTER_MILLISECONDS: {{ int .Values.downAfterMs | default 5000 }}
REDOUBT_SENTINEL_ANNOUNCE_HOSTNAMES: true
REDOUBT_SENTINEL_ANNOUNCE_IP: $(POD_NAME).{{ include "redoubt.domain" (list . "sentinel") }}
{{- end -}}

{{/* The variables of `redoubt node`, as a map. */}}
{{- define "redoubt.machine.variables" -}}
{{- $domain := include "redoubt.domain" (list . "node") -}}
REDOUBT_PEERS: {{ include "redoubt.addresses" (list . "node") | replace ":6379" "" }}
REDOUBT_ANNOUNCE: $(POD_NAME).{{ $domain }}
REDOUBT_NAME: {{ .Values.sentinel.masterName | quote }}
REDOUBT_PORT: 6379
REDOUBT_HTTP_PORT: 9121
{{- with int .Values.node.shards }}
REDOUBT_SHARDS: {{ . }}
REDOUBT_SPREAD: {{ $.Values.node.spread | join "," | default "none" | quote }}
{{- end }}
{{- if eq .Values.replicationMode "async" }}
{{- fail "the topology node begins in sync mode: leave replicationMode empty, and use `redoubt group set` to change the mode" }}
{{- end }}
{{- with ternary "auto" (int .Values.downAfterMs) (eq (toString .Values.downAfterMs) "auto") }}
REDOUBT_DOWN_AFTER_MILLISECONDS: {{ . }}
{{- end }}
{{- if not .Values.auth.enabled }}
ALLOW_EMPTY_PASSWORD: true
{{- end }}
{{- if .Values.tls.enabled }}
REDOUBT_TLS_CERT_FILE: /tls/tls.crt
REDOUBT_TLS_KEY_FILE: /tls/tls.key
REDOUBT_TLS_CA_CERT_FILE: /tls/ca.crt
REDOUBT_TLS_AUTH_CLIENTS: {{ .Values.tls.authClients }}
{{- end }}
{{- if .Values.backup.to }}
REDOUBT_BACKUP_TO: {{ .Values.backup.to | replace "$" "$$" | quote }}
REDOUBT_BACKUP_KEEP: {{ .Values.backup.keep }}
{{- if .Values.backup.keySecret }}
REDOUBT_BACKUP_KEY_FILE: /backup-key/key
{{- end }}
{{- end }}
{{- end -}}

{{/* The variables of a data node or a sentinel, as a map. */}}
{{- define "redoubt.variables" -}}
{{- $values := (first .).Values -}}
{{ include (printf "redoubt.%s.variables" (last .)) (first .) }}
{{- /* Not the pod's name: a volume restored under another release must still be recognized. */}}
REDOUBT_NODE_NAME: {{ last . }}
REDOUBT_HTTP_PORT: 9121
REDOUBT_HTTP_BIND: "* -::*"
{{- if not $values.auth.enabled }}
REDOUBT_PROTECTED_MODE: false
{{- end }}
REDOUBT_PORT: {{ ternary 0 (include "redoubt.port" .) $values.tls.enabled }}
{{- if $values.tls.enabled }}
REDOUBT_TLS_PORT: {{ include "redoubt.port" . }}
REDOUBT_TLS_REPLICATION: true
REDOUBT_TLS_CERT_FILE: /tls/tls.crt
REDOUBT_TLS_KEY_FILE: /tls/tls.key
REDOUBT_TLS_CA_CERT_FILE: /tls/ca.crt
REDOUBT_TLS_AUTH_CLIENTS: {{ $values.tls.authClients }}
REDOUBT_HTTP_TLS: true
{{- end }}
{{- end -}}

{{/* The directives of a component that hold passwords, as a map of base64 values. */}}
{{- define "redoubt.secretConfig" -}}
{{- $found := dict -}}
{{- range $directive, $value := (get (first .).Values (last .)).config -}}
{{- if or (and (eq (lower $directive) "from") (contains "@" (toString $value))) (regexMatch "(?i)(pass|password|auth)$|^user$" $directive) -}}
{{- $_ := set $found $directive (kindIs "string" $value | ternary (toString $value) (toJson $value) | b64enc) -}}
{{- end -}}
{{- end -}}
{{ toJson $found }}
{{- end -}}

{{- define "redoubt.env" -}}
{{- $root := first . -}}
{{- $component := last . -}}
{{- $secrets := list "REDOUBT_ROUTER_PASSWORD" -}}
{{- if eq $component "router" -}}
- name: POD_IP
  valueFrom: {fieldRef: {fieldPath: status.podIP}}
{{- else if eq $component "backup" -}}
{{- $secrets = list "REDISCLI_AUTH" -}}
{{- else -}}
{{- /* REDISCLI_AUTH is for `kubectl exec ... redoubt cli`. */ -}}
{{- $secrets = list "REDIS_PASSWORD" "REDIS_SENTINEL_PASSWORD" "REDISCLI_AUTH" -}}
- name: POD_NAME
  valueFrom: {fieldRef: {fieldPath: metadata.name}}
{{- $variables := dict }}
{{- if include "redoubt.isMachine" . }}
{{- $secrets = list "REDOUBT_PASSWORD" "REDISCLI_AUTH" }}
{{- $variables = include "redoubt.machine.variables" $root | fromYaml }}
{{- if $root.Values.node.shards }}
{{- /* Where Kubernetes does not copy this label from the host, it is empty. */}}
- name: REDOUBT_AVAILABILITY_ZONE
  valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
{{- end }}
- name: REDOUBT_PHYSICAL_HOST
  valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
{{- else }}
{{- $variables = include "redoubt.variables" . | fromYaml }}
{{- end }}
{{- $secretConfig := include "redoubt.secretConfig" . | fromJson }}
{{- range $directive, $value := (get $root.Values $component).config }}
{{- $name := printf "REDOUBT_%s" (upper $directive | replace "-" "_") }}
{{- if or (hasKey $variables $name) (has $directive (list "password" "requirepass" "masterauth" "replicaof" "replication-mode" "dir" "cluster-enabled")) }}
{{- fail (printf "%s.config.%s: the chart sets this directive from its other values" $component $directive) }}
{{- end }}
{{- if hasKey $secretConfig $directive }}
- name: {{ $name }}
  valueFrom: {secretKeyRef: {name: {{ include "redoubt.name" $root }}-{{ $component }}-config, key: {{ $directive | quote }}}}
{{- else }}
{{- $_ := set $variables $name (kindIs "string" $value | ternary (toString $value | replace "$" "$$") $value) }}
{{- end }}
{{- end }}
{{- /* Pods may share a host, and so lose their power together. A machine has this default itself. */}}
{{- if and (eq $component "node") (not (include "redoubt.isMachine" .)) (not (hasKey $variables "REDOUBT_APPENDFSYNC")) }}
{{- $_ := set $variables "REDOUBT_APPENDFSYNC" "always" }}
{{- end }}
{{- range $name, $value := $variables }}
- name: {{ $name }}
  {{- if kindIs "bool" $value }}
  value: {{ ternary "yes" "no" $value | quote }}
  {{- else }}
  {{- /* toJson prints large numbers without an exponent. */}}
  value: {{ kindIs "string" $value | ternary $value (toJson $value) | quote }}
  {{- end }}
{{- end }}
{{- end }}
{{- range ternary $secrets list $root.Values.auth.enabled }}
- name: {{ . }}
  valueFrom: {secretKeyRef: {{ include "redoubt.password" $root }}}
{{- end }}
{{- end -}}

{{- define "redoubt.node.args" }}- {{ eq .Values.topology "node" | ternary "node" "server" }}{{ end -}}

{{- define "redoubt.sentinel.args" }}- sentinel{{ end -}}

{{- define "redoubt.backup.args" -}}
- backup
- follow
{{- if eq .Values.topology "cluster" }}
- {{ slice (include "redoubt.addresses" (list . "node") | splitList ",") 0 6 | join "," }}
{{- else }}
- {{ include "redoubt.addresses" (list . "sentinel") }}
- --master={{ .Values.sentinel.masterName }}
{{- end }}
- {{ printf "--to=%s" .Values.backup.to | replace "$" "$$" | quote }}
- --keep={{ .Values.backup.keep }}
{{- if .Values.backup.keySecret }}
- --key-file=/backup-key/key
{{- end }}
{{- if .Values.tls.enabled }}
- --tls
- --cacert=/tls/ca.crt
- --cert=/tls/tls.crt
- --key=/tls/tls.key
{{- end }}
{{- end -}}

{{- define "redoubt.router.args" -}}
- router
- --http-port=9121
- --http-bind=$(POD_IP)
{{- if eq .Values.topology "cluster" }}
{{- /* Every cluster has these six, so adding shards does not restart the routers. */}}
- --cluster={{ slice (include "redoubt.addresses" (list . "node") | splitList ",") 0 6 | join "," }}
{{- if .Values.router.splitTransactions }}
- --split-transactions
{{- end }}
{{- else }}
- --sentinel={{ include "redoubt.addresses" (list . "sentinel") }}
- --master={{ .Values.sentinel.masterName }}
{{- end }}
{{- if not .Values.auth.enabled }}
- --protected-mode=no
{{- end }}
- --port={{ ternary 0 6379 .Values.tls.enabled }}
{{- if .Values.tls.enabled }}
- --tls-port=6379
- --tls-upstream=yes
- --tls-cert-file=/tls/tls.crt
- --tls-key-file=/tls/tls.key
- --tls-ca-cert-file=/tls/ca.crt
- --tls-auth-clients={{ ternary "yes" "no" .Values.tls.authClients }}
- --http-tls=yes
{{- end }}
{{- end -}}
