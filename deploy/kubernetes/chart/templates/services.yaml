# Gives each pod a DNS name. Nodes have to find each other before any of them can be ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "quorate.nodesService" . }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{ include "quorate.selector" . }}
  ports:
    - {name: client, port: 7001, targetPort: client}
    - {name: peer, port: 8001, targetPort: peer}
    - {name: http, port: 9001, targetPort: http}
---
# Routes clients to the nodes that are ready. Every node serves reads and writes.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "quorate.name" . }}
spec:
  selector:
    {{ include "quorate.selector" . }}
  ports:
    - {name: client, port: 7001, targetPort: client}
    - {name: http, port: 9001, targetPort: http}
