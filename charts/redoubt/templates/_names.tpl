{{/* Names and labels. Templates for one component take a list of the root context and node, sentinel, router or backup. */}}

{{- define "redoubt.name" -}}
{{- $name := ternary .Release.Name (printf "%s-redoubt" .Release.Name) (contains "redoubt" .Release.Name) -}}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,42}$" $name) -}}
{{- fail (printf "the name %s must start with a letter and have no dots and at most 43 characters: choose another release name" $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{- define "redoubt.selector" -}}
app.kubernetes.io/name: redoubt
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end -}}

{{- define "redoubt.metadata" -}}
{{- $root := first . -}}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  {{- include "redoubt.selector" . | nindent 2 }}
  app.kubernetes.io/version: {{ $root.Chart.AppVersion | quote }}
  app.kubernetes.io/managed-by: {{ $root.Release.Service }}
{{- end -}}

{{/* The DNS domain of a component's pods. */}}
{{- define "redoubt.domain" -}}
{{- $root := first . -}}
{{ include "redoubt.name" $root }}-{{ last . }}.{{ $root.Release.Namespace }}.svc.{{ $root.Values.clusterDomain }}
{{- end -}}

{{- define "redoubt.port" -}}
{{ eq (last .) "sentinel" | ternary 26379 6379 }}
{{- end -}}

{{/* The components that are StatefulSets, as a JSON list. */}}
{{- define "redoubt.sets" -}}
{{ eq .Values.topology "sentinel" | ternary (list "node" "sentinel") (list "node") | toJson }}
{{- end -}}

{{/* Not empty for the pods of the topology node, which run `redoubt node`. */}}
{{- define "redoubt.isMachine" -}}
{{ if and (eq (first .).Values.topology "node") (eq (last .) "node") }}true{{ end }}
{{- end -}}

{{/* The release's revision since which a StatefulSet has had its rollout guard; empty without one. */}}
{{- define "redoubt.guardedSince" -}}
{{- $root := first . -}}
{{- $wanted := toString $root.Values.rolloutGuard -}}
{{- $installed := lookup "apps/v1" "StatefulSet" $root.Release.Namespace (printf "%s-%s" (include "redoubt.name" $root) (last .)) -}}
{{- $since := dig "metadata" "annotations" "redoubt/guarded-since" "" $installed -}}
{{- if or (eq $wanted "true") (and (eq $wanted "auto") (or $since (and (not $installed) (eq $root.Values.topology "node")))) -}}
{{ $since | default $root.Release.Revision }}
{{- end -}}
{{- end -}}

{{- define "redoubt.count" -}}
{{- $values := (first .).Values -}}
{{- if and (eq (last .) "node") (eq $values.topology "cluster") -}}
{{ mul $values.cluster.shards (add1 $values.cluster.replicasPerShard) }}
{{- else -}}
{{ (get $values (last .)).count }}
{{- end -}}
{{- end -}}

{{/* host:port of each pod, separated by commas. */}}
{{- define "redoubt.addresses" -}}
{{- range until (include "redoubt.count" . | int) -}}
{{ if . }},{{ end }}{{ include "redoubt.name" (first $) }}-{{ last $ }}-{{ . }}.{{ include "redoubt.domain" $ }}:{{ include "redoubt.port" $ }}
{{- end -}}
{{- end -}}

{{/* The secretKeyRef of the password. */}}
{{- define "redoubt.password" -}}
{{- if .Values.auth.existingSecret -}}
{{ dict "name" .Values.auth.existingSecret "key" .Values.auth.existingSecretKey | toJson }}
{{- else -}}
{{ dict "name" (include "redoubt.name" .) "key" "password" | toJson }}
{{- end -}}
{{- end -}}
