{{/* The pod template of a component. */}}
{{- define "redoubt.pod" -}}
{{- $root := first . -}}
{{- $component := last . -}}
{{- $values := $root.Values -}}
{{- $own := get $values $component -}}
{{- $isRouter := eq $component "router" -}}
{{- $isBackup := eq $component "backup" -}}
{{- $isMachine := include "redoubt.isMachine" . -}}
{{- if and $isMachine $values.backup.to -}}
{{- /* Its follower runs in the same container. */ -}}
{{- $own = merge (pick $values.backup "keySecret" "credentialsSecret" "serviceAccountName") $own -}}
{{- range list "extraEnv" "extraVolumes" "extraVolumeMounts" -}}
{{- $_ := set $own . (concat (get $values.node . | default list) (get $values.backup . | default list)) -}}
{{- end -}}
{{- end -}}
{{- $scheme := ternary "HTTPS" "HTTP" $values.tls.enabled -}}
{{- $selector := include "redoubt.selector" . | fromYaml -}}
{{- $volumes := $own.extraVolumes | default list -}}
{{- $mounts := $own.extraVolumeMounts | default list -}}
{{- if not (or $isRouter $isBackup) -}}
{{- $mounts = append $mounts (dict "name" "data" "mountPath" "/data") -}}
{{- end -}}
{{- if $values.tls.enabled -}}
{{- $secret := required "tls.enabled needs tls.existingSecret" $values.tls.existingSecret -}}
{{- $volumes = append $volumes (dict "name" "tls" "secret" (dict "secretName" $secret "defaultMode" 0440)) -}}
{{- $mounts = append $mounts (dict "name" "tls" "mountPath" "/tls" "readOnly" true) -}}
{{- end -}}
{{- with $own.keySecret -}}
{{- $volumes = append $volumes (dict "name" "backup-key" "secret" (dict "secretName" . "defaultMode" 0440)) -}}
{{- $mounts = append $mounts (dict "name" "backup-key" "mountPath" "/backup-key" "readOnly" true) -}}
{{- end -}}
metadata:
  labels: {{- merge (dict) $selector ($own.podLabels | default dict) | toYaml | nindent 4 }}
  {{- with $own.podAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  automountServiceAccountToken: false
  {{- with $own.serviceAccountName }}
  serviceAccountName: {{ quote . }}
  {{- end }}
  enableServiceLinks: false
  securityContext: {{- toYaml $values.podSecurityContext | nindent 4 }}
  {{- /* Peers' names are fully qualified, so they should skip the search list. */}}
  dnsConfig:
    options: [{name: ndots, value: "2"}]
  {{- with $values.image.pullSecrets }}
  imagePullSecrets: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with pick $own "nodeSelector" "tolerations" "priorityClassName" "topologySpreadConstraints" "terminationGracePeriodSeconds" }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
  affinity:
    podAntiAffinity:
      {{- $term := dict "topologyKey" $values.antiAffinity.topologyKey "labelSelector" (dict "matchLabels" $selector) }}
      {{- /* A Deployment's rollout starts the new pod first, which may need to share a host. */}}
      {{- if and $values.antiAffinity.required (not (or $isRouter $isBackup)) }}
      requiredDuringSchedulingIgnoredDuringExecution: {{- list $term | toYaml | nindent 8 }}
      {{- else }}
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          podAffinityTerm: {{- toYaml $term | nindent 12 }}
      {{- end }}
  containers:
    - name: {{ $component }}
      image: "{{ required "set image.repository to where you pushed the image" $values.image.repository }}:{{ $values.image.tag | default $root.Chart.AppVersion | toJson | trimAll "\"" }}"
      imagePullPolicy: {{ $values.image.pullPolicy }}
      args:
        {{- include (printf "redoubt.%s.args" $component) $root | nindent 8 }}
        {{- range $own.extraArgs }}
        - {{ quote . }}
        {{- end }}
      env:
        {{- include "redoubt.env" . | nindent 8 }}
        {{- with $own.extraEnv }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with $own.credentialsSecret }}
      envFrom: [{secretRef: {name: {{ quote . }}}}]
      {{- end }}
      {{- if not $isBackup }}
      ports:
        - {name: redis, containerPort: {{ include "redoubt.port" . }}}
        {{- if $isMachine }}
        - {name: data, containerPort: 6380}
        - {name: sentinel, containerPort: 26379}
        {{- end }}
        - {name: http, containerPort: 9121}
      {{- /* A data node opens its ports only when the sentinels have answered. */}}
      startupProbe:
        httpGet: {path: /healthz, port: http, scheme: {{ $scheme }}}
        periodSeconds: 2
        timeoutSeconds: 2
        failureThreshold: 900
      livenessProbe:
        httpGet: {path: /healthz, port: http, scheme: {{ $scheme }}}
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 6
      readinessProbe:
        httpGet: {path: /readyz, port: http, scheme: {{ $scheme }}}
        periodSeconds: 2
        timeoutSeconds: 2
        failureThreshold: 2
      {{- end }}
      {{- if or $isRouter $isMachine }}
      {{- /* The kubelet waits while the Service stops sending new connections here. */}}
      lifecycle:
        preStop: {sleep: {seconds: 5}}
      {{- end }}
      resources: {{- toYaml $own.resources | nindent 8 }}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      {{- with $mounts }}
      volumeMounts: {{- toYaml . | nindent 8 }}
      {{- end }}
  {{- with $volumes }}
  volumes: {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end -}}
