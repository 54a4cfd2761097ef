# Machines are drained one at a time, so that a majority keeps running.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "quorate.name" . }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "quorate.labels" (list .) | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{ include "quorate.selector" . }}
