{{- /* Renders nothing. Rejects values that contradict each other or the existing cluster. */}}
{{- $name := include "quorate.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $replicas := int .Values.replicas }}

{{- if or (gt (len $name) 52) (contains "." $name) }}
  {{- fail (printf "%s cannot name pods and services: choose a release name of at most 44 characters, without dots" $name) }}
{{- end }}
{{- if and .Values.tls.certManager.issuerRef .Values.tls.secret }}
  {{- fail "cert-manager would overwrite tls.secret: remove that, or tls.certManager.issuerRef" }}
{{- end }}
{{- if and .Values.tls.certManager.issuerRef (not .Values.password.secret) }}
  {{- fail "cert-manager makes no password: create a secret with one, and name it in password.secret" }}
{{- end }}
{{- if and .Values.archive.url .Values.archive.claim }}
  {{- fail "a node has one archive: remove archive.url or archive.claim" }}
{{- end }}
{{- if and .Values.monitoring.scrape (not .Values.monitoring.secret) }}
  {{- fail "Prometheus has to log in: name a secret with `username` and `password` in monitoring.secret" }}
{{- end }}
{{- if and .Values.monitoring.scrape .Values.networkPolicy.enabled (not .Values.networkPolicy.http) }}
  {{- fail "the network policy would block Prometheus: admit it in networkPolicy.http" }}
{{- end }}
{{- range $value := list "podLabels" "commonLabels" }}
  {{- if hasKey (get $.Values $value | default dict) "app.kubernetes.io/name" }}
    {{- fail (printf "app.kubernetes.io/name selects the pods: remove it from %s" $value) }}
  {{- end }}
{{- end }}
{{- if and .Values.serviceAccountName (.Values.serviceAccount).annotations }}
  {{- fail "the chart annotates only a service account that it creates: remove serviceAccountName, or annotate that account yourself" }}
{{- end }}
{{- range $option, $value := dict
  "id" "replicas" "member" "replicas" "single" "replicas" "client" "replicas" "peer" "replicas"
  "initialize" "clusterId" "join" "onEmptyVolume" "rejoin" "onEmptyVolume" "data-dir" "storage"
  "config" "options" "admin-password-file" "password" "tls-dir" "tls" }}
  {{- if hasKey $.Values.options $option }}
    {{- fail (printf "the chart decides --%s: remove options.%s, and use `%s`" $option $option $value) }}
  {{- end }}
{{- end }}
{{- $removed := list }}
{{- range .Values.removedNodes }}
  {{- $removed = append $removed (int .) }}
  {{- if le (int .) $replicas }}
    {{- fail (printf "node %v would still run: lower `replicas`, or take it out of removedNodes" .) }}
  {{- end }}
{{- end }}

{{- /* Look up the existing cluster.
The ConfigMap outlives a release; a cluster from plain manifests has only its
StatefulSet. Without an API server, `lookup` finds nothing, and the checks below pass. */}}
{{- $set := lookup "apps/v1" "StatefulSet" $namespace $name }}
{{- $record := lookup "v1" "ConfigMap" $namespace $name }}
{{- $oldId := dig "data" "cluster-id" "" $record }}
{{- $oldReplicas := max (dig "data" "replicas" 0 $record) (dig "spec" "replicas" 0 $set) | int }}
{{- range dig "spec" "template" "spec" "containers" list $set }}
  {{- range .args }}
    {{- if hasPrefix "--initialize=" . }}
      {{- $oldId = trimPrefix "--initialize=" . }}
    {{- end }}
  {{- end }}
{{- end }}
{{- $withClaims := list }}
{{- range untilStep 1 (max $replicas $oldReplicas | add1 | int) 1 }}
  {{- if lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-%s-%d" $name .) }}
    {{- $withClaims = append $withClaims . }}
  {{- end }}
{{- end }}

{{- if and $oldId (not .Values.maintenance) }}
  {{- if and $withClaims (ne $oldId .Values.clusterId) }}
    {{- fail (printf "the volumes belong to the cluster %s: set clusterId to that, or maintenance=true for a restore" $oldId) }}
  {{- end }}
  {{- if and (not $withClaims) (eq $oldId .Values.clusterId) }}
    {{- fail (printf "the cluster %s has lost all its volume claims, and would begin again empty: bring them back, or choose a new clusterId, with maintenance=true to restore a backup" $oldId) }}
  {{- end }}
{{- end }}

{{- if and $oldReplicas $withClaims }}
  {{- range untilStep $oldReplicas $replicas -1 }}
    {{- if not (has . $removed) }}
      {{- fail (printf "replicas=%d would stop node %d while it counts for the majority: run `quorate member remove %d`, then add it to removedNodes" $replicas . .) }}
    {{- end }}
  {{- end }}
  {{- range $withClaims }}
    {{- if gt . $oldReplicas }}
      {{- fail (printf "node %d would start on the data of a removed node: delete the claim data-%s-%d" . $name .) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- range dig "spec" "volumeClaimTemplates" list $set }}
  {{- $size := .spec.resources.requests.storage }}
  {{- $class := .spec.storageClassName | default "" }}
  {{- $isResized := ne (include "quorate.bytes" $size) (include "quorate.bytes" $.Values.storage.size) }}
  {{- if or $isResized (ne $class ($.Values.storage.className | default "")) }}
    {{- fail (printf "a StatefulSet cannot change its storage: keep storage.size=%s and storage.className=%q. Or resize the claims, and run `kubectl --namespace %s delete statefulset %s --cascade=orphan`, which stops no pod" $size $class $namespace $name) }}
  {{- end }}
{{- end }}

{{- $secret := include "quorate.tlsSecret" . }}
{{- with $files := (lookup "v1" "Secret" $namespace $secret).data }}
  {{- if hasKey $files "ca.key" }}
    {{- fail (printf "every node could issue certificates: remove ca.key from the secret %s" $secret) }}
  {{- end }}
  {{- range untilStep 1 (add1 $replicas | int) 1 }}
    {{- if not (or (hasKey $files (printf "node-%d.crt" .)) (hasKey $files "tls.crt") (hasKey $.Values.options "tls-cert")) }}
      {{- fail (printf "the secret %s has no certificate for node %d. Beside your directory `tls`, run:\n%s" $secret . (include "quorate.secretCommands" $)) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- $secret = .Values.password.secret | default $secret }}
{{- with (lookup "v1" "Secret" $namespace $secret).data }}
  {{- if not (hasKey . $.Values.password.key) }}
    {{- fail (printf "the secret %s has no %s: add it, or correct password.secret and password.key" $secret $.Values.password.key) }}
  {{- end }}
{{- end }}
