# Gives each pod a DNS name. Nodes have to find each other before any of them can be ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "quorate.nodesService" . }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "quorate.labels" (list .) | nindent 4 }}
spec:
  {{- with .Values.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{ include "quorate.selector" . }}
  ports:  # without `appProtocol`, a service mesh would expect plain HTTP on 9001, and break TLS
    - {name: client, port: 7001, targetPort: client, protocol: TCP, appProtocol: tcp}
    - {name: peer, port: 8001, targetPort: peer, protocol: TCP, appProtocol: tcp}
    - {name: http, port: 9001, targetPort: http, protocol: TCP, appProtocol: tcp}
---
# Routes clients to the nodes that are ready. Every node serves reads and writes.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "quorate.name" . }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "quorate.labels" (list .) | nindent 4 }}
  {{- with (.Values.service).annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  {{- with .Values.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  selector:
    {{ include "quorate.selector" . }}
  ports:
    - {name: client, port: 7001, targetPort: client, protocol: TCP, appProtocol: tcp}
    - {name: http, port: 9001, targetPort: http, protocol: TCP, appProtocol: tcp}
