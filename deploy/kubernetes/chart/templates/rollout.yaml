{{- if include "quorate.hasRollout" . }}
{{- $name := include "quorate.name" . }}
{{- $timeout := .Values.rollout.timeoutSeconds | default 840 | int }}
{{- $selector := include "quorate.rolloutSelector" . | fromYaml }}
{{- $pods := list }}
{{- range until (int .Values.replicas) }}
  {{- $pods = printf "%s-%d" $name (add1 .) | append $pods }}
{{- end }}
{{- /* The check connects as a command in a node's pod does, so its settings are taken from there. */}}
{{- $pod := (include (print .Template.BasePath "/statefulset.yaml") . | fromYaml).spec.template.spec }}
{{- $node := first $pod.containers }}
{{- $volumes := list -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-rollout
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "quorate.labels" (list . $selector) | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-rollout
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "quorate.labels" (list . $selector) | nindent 4 }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ $name }}]
    verbs: [get]
  - apiGroups: [""]
    resources: [pods]
    resourceNames: {{ toJson $pods }}
    verbs: [get, delete]  # it deletes only pods that run no node
  - apiGroups: [""]
    resources: [pods/eviction]
    resourceNames: {{ toJson $pods }}
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-rollout
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "quorate.labels" (list . $selector) | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-rollout}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}-rollout, namespace: {{ quote .Release.Namespace }}}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-rollout
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "quorate.labels" (list . $selector) | nindent 4 }}
  annotations:
    # Not post-install: the pods wait for a secret that is created after the installation.
    helm.sh/hook: post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
    # PostSync or a later wave would wait until all pods are ready, and never correct a bad rollout.
    # Within a wave, Argo CD applies a StatefulSet before a Job.
    argocd.argoproj.io/hook: Sync
    argocd.argoproj.io/hook-delete-policy: BeforeHookCreation,HookSucceeded
spec:
  # For a pod that cannot start. The script gives up earlier, because this limit deletes its log.
  activeDeadlineSeconds: {{ add $timeout 30 }}
  backoffLimit: 0
  podFailurePolicy:
    rules:  # start again if this pod's machine is drained
      - {action: Ignore, onPodConditions: [{type: DisruptionTarget, status: "True"}]}
  template:
    metadata:
      labels:
        {{- include "quorate.podLabels" (list . .Values.rollout.podLabels $selector) | nindent 8 }}
      {{- with .Values.rollout.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      restartPolicy: Never
      serviceAccountName: {{ $name }}-rollout
      {{- include "quorate.helperPodFields" $pod | nindent 6 }}
      volumes:
        {{- range $pod.volumes }}
        {{- if not (or .persistentVolumeClaim (eq .name "config")) }}
        {{- $volumes = append $volumes .name }}
        - {{ toJson . }}
        {{- end }}
        {{- end }}
      containers:
        - name: rollout
          {{- pick $node "image" "imagePullPolicy" "securityContext" | toYaml | nindent 10 }}
          env:
            {{- range $node.env }}
            {{- if not (has .name (list "QUORATE_ID" "NAMESPACE" "STATEFULSET")) }}
            - {{ toJson . }}
            {{- end }}
            {{- end }}
            - {name: NAMESPACE, value: {{ quote .Release.Namespace }}}
            - {name: STATEFULSET, value: {{ $name }}}
          volumeMounts:
            {{- range $node.volumeMounts }}
            {{- if has .name $volumes }}
            - {{ toJson . }}
            {{- end }}
            {{- end }}
          resources: {{ .Values.rollout.resources | default dict | toJson }}
          terminationMessagePolicy: FallbackToLogsOnError
          args: [--hook, {{ quote $timeout }}]
          command:
            - python3
            - -Ic
            - |
              {{- .Files.Get "files/rollout.py" | nindent 14 }}
{{- end }}
