{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "quorate.name" . }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "quorate.labels" (list .) | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{ include "quorate.selector" . }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 7001, protocol: TCP}, {port: 8001, protocol: TCP}]  # nodes are each other's clients too
      from:
        - podSelector:
            matchLabels:
              {{ include "quorate.selector" . }}
    {{- if include "quorate.hasRollout" . }}
    - ports: [{port: 7001, protocol: TCP}]
      from:
        - podSelector:
            matchLabels:
              {{ include "quorate.rolloutSelector" . }}
    {{- end }}
    {{- if include "quorate.hasInstallCheck" . }}
    - ports: [{port: 9001, protocol: TCP}]
      from:
        - podSelector:
            matchLabels:
              {{ include "quorate.installCheckSelector" . }}
    {{- end }}
    {{- /* An empty `from` would admit everything. */}}
    {{- with .Values.networkPolicy.clients }}
    - ports: [{port: 7001, protocol: TCP}]
      from: {{ toJson . }}
    {{- end }}
    {{- with .Values.networkPolicy.http }}
    - ports: [{port: 9001, protocol: TCP}]
      from: {{ toJson . }}
    {{- end }}
{{- end }}
