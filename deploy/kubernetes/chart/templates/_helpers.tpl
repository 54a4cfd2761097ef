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

{{/* Only a first installation has the check. `lookup` finds not even an empty list without an API
server: `helm template` waits for nothing, and calls every run an installation. */}}
{{- define "quorate.hasInstallCheck" -}}
{{- if and .Release.IsInstall (.Values.installCheck).enabled (not .Values.maintenance) -}}
{{- $hasServer := lookup "apps/v1" "StatefulSet" .Release.Namespace "" -}}
{{- $isAdopted := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "quorate.name" .) -}}
{{ if and $hasServer (not $isAdopted) }}true{{ end }}
{{- end -}}
{{- end }}

{{- define "quorate.installCheckSelector" -}}
app.kubernetes.io/name: check-{{ include "quorate.name" . }}
{{- end }}

{{/* The labels of a pod. Takes a list: the context, then maps of further labels, of which the last
wins. The chart's version is left out, because a change of any label makes all pods outdated. */}}
{{- define "quorate.podLabels" -}}
{{- $root := first . -}}
{{- $tag := $root.Values.image.tag | default $root.Chart.AppVersion | splitList "@" | first -}}
{{- $labels := dict
  "app.kubernetes.io/name" (include "quorate.name" $root)
  "app.kubernetes.io/instance" $root.Release.Name
  "app.kubernetes.io/version" (include "quorate.labelValue" $tag)
  "app.kubernetes.io/managed-by" $root.Release.Service -}}
{{- range prepend (rest .) $root.Values.commonLabels -}}
{{- range $key, $value := . -}}
{{- $labels = set $labels $key $value -}}
{{- end -}}
{{- end -}}
{{ toYaml $labels }}
{{- end }}

{{/* The labels of any other object, from the same list. In a subchart, .Chart.Name may be an alias. */}}
{{- define "quorate.labels" -}}
{{- $chart := print "quorate-" (first .).Chart.Version | include "quorate.labelValue" -}}
{{ include "quorate.podLabels" (append . (dict "helm.sh/chart" $chart)) }}
{{- end }}

{{- define "quorate.labelValue" -}}
{{ replace "+" "_" . | trunc 63 | trimAll "-_." }}
{{- end }}

{{/* The fields that a helper pod takes from the given spec of a node's pod. Pod affinities are left
out, because they are about the nodes. */}}
{{- define "quorate.helperPodFields" -}}
{{- $fields := pick . "nodeSelector" "tolerations" "priorityClassName" "imagePullSecrets" "enableServiceLinks" "securityContext" -}}
{{- with .affinity.nodeAffinity -}}
{{- $fields = set $fields "affinity" (dict "nodeAffinity" .) -}}
{{- end -}}
{{ toYaml $fields }}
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

{{/* The nodes' service account, or nothing for the namespace's default. */}}
{{- define "quorate.serviceAccount" -}}
{{ if (.Values.serviceAccount).annotations }}{{ include "quorate.name" . }}{{ else }}{{ .Values.serviceAccountName }}{{ end }}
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
