# Rendered from the chart by `make manifests`.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
  labels:
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/name: quorate
spec:
  serviceName: nodes
  replicas: 3  # must match the number of members in quorate.toml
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
      app.kubernetes.io/name: quorate
  template:
    metadata:
      labels:
        app.kubernetes.io/name: quorate
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: quorate
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: quorate
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 20
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: quorate
          image: quorate:0.9.0.dev0
          args:
            - serve
            - --config=/etc/quorate-config/quorate.toml
            - "--initialize=my-cluster"
            - --admin-password-file=/etc/quorate/admin-password
            - "--log-format=json"
          env:
            - name: QUORATE_ID
              valueFrom:
                fieldRef:
                  apiVersion: v1
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            - name: QUORATE_TLS_DIR
              value: /etc/quorate
            - name: QUORATE_LISTEN_CLIENT
              value: "[::]:7001"
            - name: QUORATE_LISTEN_HTTP
              value: "[::]:9001"
            - name: QUORATE_LISTEN_PEER
              value: "[::]:8001"
            # For commands such as `kubectl exec quorate-1 -- quorate status`.
            - name: QUORATE_SERVERS
              value: quorate-1.nodes.quorate.svc:7001,quorate-2.nodes.quorate.svc:7001,quorate-3.nodes.quorate.svc:7001
            - name: QUORATE_PASSWORD_FILE
              value: /etc/quorate/admin-password
          # For an archive: a secret with QUORATE_ARCHIVE and the AWS variables.
          # envFrom:
          #   - secretRef: {name: quorate-archive}
          ports:
            - {name: client, containerPort: 7001, protocol: TCP}
            - {name: peer, containerPort: 8001, protocol: TCP}
            - {name: http, containerPort: 9001, protocol: TCP}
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
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 3
          resources:  # no CPU limit, because a throttled leader misses its heartbeats
            limits:
              memory: 1Gi
            requests:
              cpu: 500m
              ephemeral-storage: 1Gi
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          volumeMounts:
            - {name: data, mountPath: /var/lib/quorate}
            - {name: tmp, mountPath: /tmp}
            - {name: tls, mountPath: /etc/quorate, readOnly: true}
            - {name: config, mountPath: /etc/quorate-config, readOnly: true}
      volumes:
        # Commands keep whole backups here. No `sizeLimit`: reaching it would evict the pod.
        - name: tmp
          emptyDir: {}
        - name: tls
          secret:
            secretName: quorate-tls
            defaultMode: 288  # 0440
        - name: config
          configMap:
            name: quorate
  volumeClaimTemplates:
    - apiVersion: v1  # the API server adds these two, which Argo CD would report as a difference
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi
