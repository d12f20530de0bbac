{{- /*
With podManagementPolicy Parallel, the StatefulSet controller deletes the next pod while a lower one is down, and in some
versions it ignores minReadySeconds. These policies refuse such a deletion, and the controller tries again later.

The policy on the StatefulSet's status suffices. But once no policy has referred to StatefulSets, as after an uninstall, the API
server's copies of them stay frozen until it restarts. The policy on the pods covers that case, although it cannot see a missing pod.
A frozen copy is that of an earlier set, or of this one from before it had the guard or any ready pod.
*/}}
{{- range $component := include "redoubt.sets" . | fromJsonArray }}
{{- $this := list $ $component }}
{{- $set := printf "%s-%s" (include "redoubt.name" $) $component }}
{{- $selector := include "redoubt.selector" $this }}
{{- with $since := include "redoubt.guardedSince" $this }}
{{- range $kind := list "Pod" "StatefulSet" }}
{{- $name := printf "%s.%s.%s" $set $.Release.Namespace (lower $kind) }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  labels: {{- $selector | nindent 4 }}
spec:
  failurePolicy: Fail
  paramKind: {apiVersion: {{ eq $kind "Pod" | ternary "v1" "apps/v1" }}, kind: {{ $kind }}}
  matchConstraints:
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], operations: [DELETE], resources: [pods]}
  matchConditions:
    - name: by-the-controller
      expression: >-
        request.userInfo.username in ['system:serviceaccount:kube-system:statefulset-controller', 'system:kube-controller-manager']
    - name: of-a-ready-pod
      expression: >-
        !has(oldObject.metadata.deletionTimestamp)
        && oldObject.?status.?conditions.orValue([]).exists(it, it.type == 'Ready' && it.status == 'True')
  validations:
    {{- if eq $kind "Pod" }}
    - expression: >-
        params.metadata.name == oldObject.metadata.name || (!has(params.metadata.deletionTimestamp)
        && params.?status.?conditions.orValue([]).exists(it, it.type == 'Ready' && it.status == 'True'))
      messageExpression: "'waiting for ' + params.metadata.name + ' to be ready'"
    {{- else }}
    - expression: variables.is_frozen || params.status.?availableReplicas.orValue(0) >= params.spec.replicas
      message: waiting until every pod has been ready for minReadySeconds
    {{- /* A terminating pod counts as available, but for neither revision. */}}
    - expression: >-
        variables.is_frozen
        || !(oldObject.metadata.labels['controller-revision-hash'] in [params.status.currentRevision, params.status.updateRevision])
        || params.status.?currentReplicas.orValue(0) + params.status.?updatedReplicas.orValue(0) >= params.spec.replicas
      message: waiting for a pod that is terminating, or that an abandoned rollout has left; delete such a pod yourself
  variables:
    - name: is_frozen
      expression: >-
        !oldObject.metadata.ownerReferences.exists(it, it.uid == params.metadata.uid)
        || params.metadata.annotations[?'redoubt/guarded-since'].orValue('') != '{{ $since }}'
        || params.?status.?readyReplicas.orValue(0) == 0
    {{- end }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  labels: {{- $selector | nindent 4 }}
spec:
  policyName: {{ $name }}
  validationActions: [Deny]
  matchResources:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: {{ $.Release.Namespace | quote }}}
    objectSelector:
      matchLabels: {{- $selector | nindent 8 }}
  paramRef:
    namespace: {{ $.Release.Namespace | quote }}
    parameterNotFoundAction: Allow
    selector:
      matchLabels: {{- $selector | nindent 8 }}
{{- end }}
{{- end }}
{{- end }}
