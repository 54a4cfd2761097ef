{{- if (.Values.serviceAccount).annotations }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "quorate.serviceAccount" . }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "quorate.labels" (list .) | nindent 4 }}
  annotations: {{ toJson .Values.serviceAccount.annotations }}
{{- end }}
