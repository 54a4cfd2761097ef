{{- $hosts := include "quorate.hosts" . | splitList " " }}
{{- $affinity := .Values.affinity | default dict }}
{{- $ownRequired := ($affinity.podAntiAffinity).requiredDuringSchedulingIgnoredDuringExecution }}
{{- $ownPreferred := ($affinity.podAntiAffinity).preferredDuringSchedulingIgnoredDuringExecution }}
{{- $passwordFolder := empty .Values.password.secret | ternary "/etc/quorate" "/etc/quorate-password" }}
{{- $passwordFile := printf "%s/%s" $passwordFolder .Values.password.key -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "quorate.name" . }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "quorate.labels" (list .) | nindent 4 }}
spec:
  serviceName: {{ include "quorate.nodesService" . }}
  replicas: {{ .Values.replicas }}  # must match the number of members in quorate.toml
  ordinals:
    start: 1  # pod quorate-1 is node 1
  podManagementPolicy: Parallel  # no node is ready before the others run
  # A rolling update would stop a pod while another is down: with `Parallel` it does not look at the
  # others, and the disruption budget does not apply to it. `./restart-pods` checks first.
  updateStrategy:
    type: OnDelete
    rollingUpdate: null  # removes the default from an existing StatefulSet
  selector:
    matchLabels:
      {{ include "quorate.selector" . }}
  template:
    metadata:
      labels:
        {{- include "quorate.podLabels" (list . .Values.podLabels) | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      affinity:
        {{- with omit $affinity "podAntiAffinity" }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        podAntiAffinity:
          {{- if or $ownRequired (eq .Values.spread.machines "required") }}
          requiredDuringSchedulingIgnoredDuringExecution:
          {{- end }}
            {{- range $ownRequired }}
            - {{ toJson . }}
            {{- end }}
            {{- if eq .Values.spread.machines "required" }}
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{ include "quorate.selector" . }}
            {{- end }}
          preferredDuringSchedulingIgnoredDuringExecution:
            {{- range $ownPreferred }}
            - {{ toJson . }}
            {{- end }}
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels:
                    {{ include "quorate.selector" . }}
            {{- if eq .Values.spread.machines "preferred" }}
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{ include "quorate.selector" . }}
            {{- end }}
      {{- if eq .Values.spread.zones "required" }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          minDomains: 3  # with only two zones, one zone would hold the majority
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels:
              {{ include "quorate.selector" . }}
      {{- end }}
      {{- range $field := list "nodeSelector" "tolerations" "priorityClassName" }}
      {{- with get $.Values $field }}
      {{ $field }}: {{ toJson . }}
      {{- end }}
      {{- end }}
      {{- with include "quorate.serviceAccount" . }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ quote . }}
        {{- end }}
      {{- end }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ if .Values.maintenance }}1  # `sleep` ignores SIGTERM{{ else }}20{{ end }}
      securityContext:
        {{- include "quorate.podSecurityContext" . | nindent 8 }}
      containers:
        - name: quorate
          image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
          {{- with .Values.image.pullPolicy }}
          imagePullPolicy: {{ . }}
          {{- end }}
          {{- if .Values.maintenance }}
          command: [sleep, infinity]
          {{- else }}
          args:
            - serve
            {{- if eq .Values.onEmptyVolume "rejoin" }}
            - --config=/etc/quorate-config/quorate.toml
            - {{ print "--initialize=" .Values.clusterId | quote }}
            {{- else }}
            - --client={{ include "quorate.name" . }}-$(QUORATE_ID).{{ include "quorate.domain" . }}:7001
            - --peer={{ include "quorate.name" . }}-$(QUORATE_ID).{{ include "quorate.domain" . }}:8001
            {{- range $hosts }}
            - --join={{ . }}:7001
            {{- end }}
            {{- end }}
            - --admin-password-file={{ $passwordFile }}
            {{- if or .Values.archive.url .Values.archive.claim }}
            - {{ .Values.archive.url | default "/var/lib/quorate-archive" | print "--archive=" | quote }}
            {{- end }}
            {{- /* Not in quorate.toml: running nodes check that file, and reject a later release's keys. */}}
            {{- range $option, $value := .Values.options }}
            {{- range kindIs "slice" $value | ternary $value (list $value) }}
            {{- if kindIs "string" . }}
            - {{ printf "--%s=%s" $option . | quote }}
            {{- else if eq (toJson .) "true" }}
            - --{{ $option }}
            {{- else if not (has (toJson .) (list "false" "null")) }}
            - --{{ $option }}={{ toJson . }}
            {{- end }}
            {{- end }}
            {{- end }}
          {{- end }}
          env:
            - name: QUORATE_ID
              valueFrom:
                fieldRef:
                  apiVersion: v1
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            - name: QUORATE_TLS_DIR
              value: /etc/quorate
            {{- /* Server-side apply rejects a variable that `extraEnv` sets again. */}}
            {{- $ports := dict "QUORATE_LISTEN_CLIENT" 7001 "QUORATE_LISTEN_PEER" 8001 "QUORATE_LISTEN_HTTP" 9001 }}
            {{- range .Values.extraEnv }}
            {{- $ports = omit $ports .name }}
            {{- end }}
            {{- range $variable, $port := $ports }}
            - name: {{ $variable }}
              value: "[::]:{{ $port }}"
            {{- end }}
            # For commands such as `kubectl exec quorate-1 -- quorate status`.
            - name: QUORATE_SERVERS
              value: {{ join ":7001," $hosts }}:7001
            - name: QUORATE_PASSWORD_FILE
              value: {{ $passwordFile }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          # For an archive: a secret with QUORATE_ARCHIVE and the AWS variables.
          {{- with .Values.archive.secret }}
          envFrom:
            - secretRef: {name: {{ quote . }}}
          {{- else }}
          # envFrom:
          #   - secretRef: {name: quorate-archive}
          {{- end }}
          ports:
            - {name: client, containerPort: 7001, protocol: TCP}
            - {name: peer, containerPort: 8001, protocol: TCP}
            - {name: http, containerPort: 9001, protocol: TCP}
          {{- if not .Values.maintenance }}
          lifecycle:
            preStop:  # wait until the service stops routing new clients to this pod
              sleep: {seconds: 5}
          startupProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          {{- end }}
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 3
          resources:  # no CPU limit, because a throttled leader misses its heartbeats
            {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            {{- include "quorate.securityContext" . | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/quorate}
            - {name: tmp, mountPath: /tmp}
            - {name: tls, mountPath: /etc/quorate, readOnly: true}
            - {name: config, mountPath: /etc/quorate-config, readOnly: true}
            {{- if .Values.password.secret }}
            - {name: password, mountPath: {{ $passwordFolder }}, readOnly: true}
            {{- end }}
            {{- if .Values.archive.claim }}
            - {name: archive, mountPath: /var/lib/quorate-archive}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        # Commands keep whole backups here. No `sizeLimit`: reaching it would evict the pod.
        - name: tmp
          emptyDir: {}
        - name: tls
          secret:
            secretName: {{ include "quorate.tlsSecret" . }}
            defaultMode: 288  # 0440
        - name: config
          configMap:
            name: {{ include "quorate.name" . }}
        {{- with .Values.password.secret }}
        - name: password
          secret:
            secretName: {{ quote . }}
            defaultMode: 288
        {{- end }}
        {{- with .Values.archive.claim }}
        - name: archive
          persistentVolumeClaim:
            claimName: {{ quote . }}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1  # the API server adds these two, which Argo CD would report as a difference
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: {{ .Values.storage.size }}
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
