# A patch for kustomization.yaml. A pod that starts with it has its volumes but runs no node, so
# that `kubectl exec` can restore, recover or verify the data directory.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
spec:
  template:
    spec:
      containers:
        - name: quorate
          command: [sleep, infinity]
          args: null
          startupProbe: null
          livenessProbe: null  # the readiness probe stays, and keeps clients away
