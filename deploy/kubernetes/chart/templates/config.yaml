apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "quorate.name" . }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "quorate.labels" (list .) | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep  # kept like the volumes, to validate the next installation
data:
  cluster-id: {{ quote .Values.clusterId }}
  replicas: {{ quote .Values.replicas }}
  quorate.toml: |
    # Read by the nodes, and by `quorate cert cluster`. A name is POD.SERVICE.NAMESPACE.svc.
    members = [
    {{- range include "quorate.members" . | splitList " " }}
        {{ quote . }},
    {{- end }}
    ]
    rejoin = true
