# Your application with `quorate proxy` in each pod. This file is not part of the kustomization:
# copy the init container and the volumes into your own manifest.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: my-program
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: my-program
  template:
    metadata:
      labels:
        app.kubernetes.io/name: my-program
    spec:
      enableServiceLinks: false
      # The application stops first. Then the proxy needs a second, or 20 s in an outage.
      terminationGracePeriodSeconds: 70
      containers:
        - name: program
          image: registry.example.com/my-program
          env:
            - name: REDIS_URL  # redis://USER:PASSWORD@127.0.0.1:6379/0
              valueFrom:
                secretKeyRef: {name: my-program, key: redis-url}
      initContainers:
        - name: quorate-proxy
          image: registry.example.com/quorate:0.9.0.dev0
          restartPolicy: Always  # a sidecar: starts before the application, and stops after it
          args:
            - proxy
            - --listen-http=[::]:9379  # IPv4 and IPv6
            - --log-format=json
          env:
            # The last address is the service, which works while DNS still has a pod's old address.
            - name: QUORATE_SERVERS
              value: quorate-1.nodes.quorate.svc:7001,quorate-2.nodes.quorate.svc:7001,quorate-3.nodes.quorate.svc:7001,quorate.quorate.svc:7001
            - name: QUORATE_TLS_DIR
              value: /etc/quorate
          ports:
            - {name: proxy-http, containerPort: 9379, protocol: TCP}
          # No probe uses /readyz. In an outage, the proxy has to keep its sessions, and the
          # application should keep receiving traffic from its own service.
          startupProbe:
            httpGet: {path: /livez, port: proxy-http}
            periodSeconds: 1
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /livez, port: proxy-http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            requests: {cpu: 100m, memory: 128Mi}
          securityContext:
            runAsNonRoot: true
            runAsUser: 10001  # on OpenShift, remove both ids
            runAsGroup: 10001
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
            seccompProfile:
              type: RuntimeDefault
          volumeMounts:
            # Without `subPath`, so that the proxy sees and loads renewed files.
            - {name: quorate-ca, mountPath: /etc/quorate, readOnly: true}
            - {name: quorate-journal, mountPath: /tmp}
      volumes:
        - name: quorate-ca
          configMap:
            name: quorate-ca
        # If the proxy is killed, its successor recovers the jobs in flight from this volume.
        - name: quorate-journal
          emptyDir: {medium: Memory}
