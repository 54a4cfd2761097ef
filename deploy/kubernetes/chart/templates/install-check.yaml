{{- if include "quorate.hasInstallCheck" . }}
{{- $name := include "quorate.name" . }}
{{- $selector := include "quorate.installCheckSelector" . | fromYaml }}
{{- $pod := (include (print .Template.BasePath "/statefulset.yaml") . | fromYaml).spec.template.spec -}}
# Gives `helm install --wait` something to wait for: this pod gets ready once a node serves. Helm
# considers a StatefulSet with `OnDelete` ready at once. A hook would block even without `--wait`,
# before Helm has printed the commands for the secret, and `--wait` does not wait for other Jobs.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-check
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "quorate.labels" (list . $selector) | nindent 4 }}
spec:
  replicas: 1
  progressDeadlineSeconds: 2147483647  # none: Helm's --timeout decides
  selector:
    matchLabels: {{ toJson $selector }}
  template:
    metadata:
      labels:
        {{- include "quorate.podLabels" (list . $selector) | nindent 8 }}
    spec:
      {{- include "quorate.helperPodFields" $pod | nindent 6 }}
      {{- pick $pod "serviceAccountName" "automountServiceAccountToken" | toYaml | nindent 6 }}
      terminationGracePeriodSeconds: 1  # `sleep` ignores SIGTERM
      containers:
        - name: check
          {{- pick (first $pod.containers) "image" "imagePullPolicy" "securityContext" | toYaml | nindent 10 }}
          resources: {{ .Values.installCheck.resources | default dict | toJson }}
          command: [sleep, infinity]
          startupProbe:
            exec:
              command:
                - python3
                - -Ic
                - |
                  import http.client
                  service = http.client.HTTPConnection("{{ $name }}", 9001, timeout=5)
                  service.request("GET", "/readyz")
                  raise SystemExit(service.getresponse().status != 200)
            periodSeconds: 5
            timeoutSeconds: 10
            failureThreshold: 100000  # a restart would not help
{{- end }}
