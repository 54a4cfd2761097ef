# A patch for kustomization.yaml. A patched pod mounts its volumes but does not run a node, so
# that `kubectl exec` can restore, recover or verify the data directory.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
spec:
  template:
    spec:
      terminationGracePeriodSeconds: 1  # `sleep` ignores SIGTERM
      containers:
        - name: quorate
          command: [sleep, infinity]
          args: null
          lifecycle: null
          startupProbe: null
          livenessProbe: null  # the readiness probe stays, and keeps clients away
