{{- $name := include "quorate.name" . }}
{{- if .Values.monitoring.scrape }}
---
# Fixed targets: a PodMonitor would drop a pod that is missing, and no alert would fire.
apiVersion: monitoring.coreos.com/v1alpha1
kind: ScrapeConfig
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "quorate.labels" (list . .Values.monitoring.labels) | nindent 4 }}
spec:
  staticConfigs:
    - labels:
        job: {{ $name }}.{{ .Release.Namespace }}
        namespace: {{ quote .Release.Namespace }}
      targets:
        {{- range include "quorate.hosts" . | splitList " " }}
        - {{ . }}:9001
        {{- end }}
  scrapeInterval: 15s
  scheme: HTTPS
  tlsConfig:
    ca:
      secret: {name: {{ include "quorate.tlsSecret" . }}, key: ca.crt}
    {{- if get .Values.options "tls-auth-clients" }}
    cert:
      secret: {name: {{ quote .Values.monitoring.secret }}, key: tls.crt}
    keySecret: {name: {{ quote .Values.monitoring.secret }}, key: tls.key}
    {{- end }}
  basicAuth:
    username: {name: {{ quote .Values.monitoring.secret }}, key: username}
    password: {name: {{ quote .Values.monitoring.secret }}, key: password}
{{- end }}
{{- if .Values.monitoring.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "quorate.labels" (list . .Values.monitoring.labels) | nindent 4 }}
spec:
  {{- .Files.Get "files/alerts.yml" | nindent 2 }}
{{- end }}
{{- if .Values.monitoring.dashboard }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboard
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "quorate.labels" (list . (dict "grafana_dashboard" "1")) | nindent 4 }}
data:
  quorate.json: {{ .Files.Get "files/grafana.json" | toJson }}
{{- end }}
