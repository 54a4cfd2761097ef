# Rendered from the chart by `make manifests`.
# Gives each pod a DNS name. Nodes have to find each other before any of them can be ready.
apiVersion: v1
kind: Service
metadata:
  name: nodes
  labels:
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/name: quorate
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: quorate
  ports:  # without `appProtocol`, a service mesh would expect plain HTTP on 9001, and break TLS
    - {name: client, port: 7001, targetPort: client, protocol: TCP, appProtocol: tcp}
    - {name: peer, port: 8001, targetPort: peer, protocol: TCP, appProtocol: tcp}
    - {name: http, port: 9001, targetPort: http, protocol: TCP, appProtocol: tcp}
---
# Routes clients to the nodes that are ready. Every node serves reads and writes.
apiVersion: v1
kind: Service
metadata:
  name: quorate
  labels:
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/name: quorate
spec:
  selector:
    app.kubernetes.io/name: quorate
  ports:
    - {name: client, port: 7001, targetPort: client, protocol: TCP, appProtocol: tcp}
    - {name: http, port: 9001, targetPort: http, protocol: TCP, appProtocol: tcp}
