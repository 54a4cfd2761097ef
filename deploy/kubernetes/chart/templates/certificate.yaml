{{- if .Values.tls.certManager.issuerRef }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ include "quorate.name" . }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "quorate.labels" (list .) | nindent 4 }}
spec:
  secretName: {{ include "quorate.tlsSecret" . }}
  issuerRef: {{ toJson .Values.tls.certManager.issuerRef }}
  commonName: {{ include "quorate.name" . }}
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  dnsNames:
    - "*.{{ include "quorate.domain" . }}"  # identifies all nodes, including future ones
    {{- range concat (include "quorate.sharedHosts" . | splitList " ") .Values.tls.certManager.dnsNames }}
    - {{ quote . }}
    {{- end }}
{{- end }}
