# Three nodes with TLS and a password. In this directory, after `quorate cert cluster`:
# kubectl apply --kustomize .
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: quorate
resources:
  - namespace.yaml
  - services.yaml
  - statefulset.yaml
  - disruption-budget.yaml
# To restore or recover; see docs/operate/deploy/kubernetes.md#maintenance-and-restores:
# patches: [{path: maintenance.yaml}]
images:
  - name: quorate
    newName: registry.example.com/quorate  # where you have pushed the image
    newTag: 0.9.0.dev0
configMapGenerator:
  - name: quorate
    files:
      - quorate.toml
secretGenerator:
  - name: quorate-tls
    options:
      disableNameSuffixHash: true  # nodes reload renewed certificates without a restart
    files:  # never add ca.key
      - tls/admin-password
      - tls/ca.crt
      - tls/node-1.crt
      - tls/node-1.key
      - tls/node-2.crt
      - tls/node-2.key
      - tls/node-3.crt
      - tls/node-3.key
