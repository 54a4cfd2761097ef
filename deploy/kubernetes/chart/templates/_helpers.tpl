{{/* `helm upgrade --reuse-values` omits the values that the earlier chart did not have. So the
templates must work without any value that is newer than release 0.5.0. */}}

{{/* The alerts need a name that begins with `quorate`. */}}
{{- define "quorate.name" -}}
{{- $name := .Values.fullnameOverride | default .Release.Name -}}
{{ if not (hasPrefix "quorate" $name) }}quorate-{{ end }}{{ $name }}
{{- end }}

{{/* This value and the next are immutable in a StatefulSet, including one from the plain manifests. */}}
{{- define "quorate.selector" -}}
app.kubernetes.io/name: {{ include "quorate.name" . }}
{{- end }}

{{- define "quorate.nodesService" -}}
{{ if ne (include "quorate.name" .) "quorate" }}{{ include "quorate.name" . }}-{{ end }}nodes
{{- end }}

{{- define "quorate.hasRollout" -}}
{{ if and (.Values.rollout).enabled (not .Values.maintenance) }}true{{ end }}
{{- end }}

{{/* No release's services, disruption budget or anti-affinity select this name. */}}
{{- define "quorate.rolloutSelector" -}}
app.kubernetes.io/name: rollout-{{ include "quorate.name" . }}
{{- end }}

{{- define "quorate.domain" -}}
{{ include "quorate.nodesService" . }}.{{ .Release.Namespace }}.svc
{{- end }}

{{/* The host names of the nodes, with spaces between them. */}}
{{- define "quorate.hosts" -}}
{{- range until (int .Values.replicas) -}}
{{ if . }} {{ end }}{{ include "quorate.name" $ }}-{{ add1 . }}.{{ include "quorate.domain" $ }}
{{- end }}
{{- end }}

{{/* The other names in a node's certificate. */}}
{{- define "quorate.sharedHosts" -}}
{{- $name := include "quorate.name" . -}}
{{- $service := printf "%s.%s" $name .Release.Namespace -}}
{{- $suffix := .Values.clusterDomain | default "cluster.local" -}}
{{ $name }} {{ $service }} {{ $service }}.svc {{ $service }}.svc.{{ $suffix }} *.{{ include "quorate.domain" . }}.{{ $suffix }} localhost
{{- end }}

{{- define "quorate.podSecurityContext" -}}
{{- $context := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") -}}
{{- if not .Values.openShift -}}
{{- $context = merge $context (dict "runAsUser" 10001 "runAsGroup" 10001 "fsGroup" 10001) -}}
{{- end -}}
{{ include "quorate.override" (list $context .Values.podSecurityContext) }}
{{- end }}

{{- define "quorate.securityContext" -}}
{{- $context := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) -}}
{{ include "quorate.override" (list $context .Values.securityContext) }}
{{- end }}

{{/* The first map, with the fields of the second. A null removes a field. */}}
{{- define "quorate.override" -}}
{{- $result := first . -}}
{{- range $field, $value := last . -}}
{{- $result = kindIs "invalid" $value | ternary (omit $result $field) (set $result $field $value) -}}
{{- end -}}
{{ toYaml $result }}
{{- end }}

{{- define "quorate.members" -}}
{{- range $index, $host := include "quorate.hosts" . | splitList " " -}}
{{ if $index }} {{ end }}{{ add1 $index }}={{ $host }}:8001,{{ $host }}:7001
{{- end }}
{{- end }}

{{/* cert-manager uses a different secret name, so that it cannot overwrite a secret that you created. */}}
{{- define "quorate.tlsSecret" -}}
{{- $suffix := empty .Values.tls.certManager.issuerRef | ternary "tls" "certificate" -}}
{{ .Values.tls.secret | default (printf "%s-%s" (include "quorate.name" .) $suffix) }}
{{- end }}

{{/* The number of bytes in a quantity. The API server rewrites quantities: 1024Gi becomes 1Ti. */}}
{{- define "quorate.bytes" -}}
{{- $number := regexFind "^[0-9]+(e[0-9]+)?" . -}}
{{- $units := dict "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15
  "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 -}}
{{ trimPrefix $number . | get $units | mulf $number | printf "%.0f" }}
{{- end }}

{{- define "quorate.secretCommands" }}
  quorate cert cluster --steps none --initialize {{ squote .Values.clusterId }} \
  {{- range include "quorate.members" . | splitList " " }}
    --member {{ . }} \
  {{- end }}
    --host '{{ include "quorate.sharedHosts" . | replace " " "' --host '" }}'
  kubectl create secret generic {{ include "quorate.tlsSecret" . }} --dry-run=client --output yaml \
    $(find tls -maxdepth 1 -name ca.crl | sed 's/^/--from-file=/') \
  {{- range until (int .Values.replicas) }}
    --from-file tls/node-{{ add1 . }}.crt --from-file tls/node-{{ add1 . }}.key \
  {{- end }}
    --from-file tls/ca.crt --from-file {{ .Values.password.key }}=tls/admin-password |
    kubectl --namespace {{ .Release.Namespace }} apply --filename -
{{- end }}
