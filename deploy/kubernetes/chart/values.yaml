# docs/operate/deploy/kubernetes.md explains the chart. NAME below is the Helm release name,
# prefixed with `quorate-` unless it already starts with `quorate`.

fullnameOverride: ""  # in place of NAME; must start with `quorate`, and cannot change later

image:
  repository: registry.example.com/quorate  # where you have pushed the image
  tag: ""  # by default the chart's appVersion
  pullPolicy: ""  # Always, IfNotPresent or Never; by default Kubernetes decides
  pullSecrets: []  # names of image pull secrets

clusterId: my-cluster  # changes only with a restore
replicas: 3
removedNodes: []  # to lower `replicas`, list the ids removed with `quorate member remove`

# What a node does on an empty volume.
#   rejoin: it rejoins automatically. If all volumes are empty, the nodes bootstrap a new cluster.
#   wait: it waits for `quorate member rejoin` or `add`, and never bootstraps a cluster.
onEmptyVolume: rejoin

rollout:  # a Job that replaces outdated pods after each upgrade, rollback or Argo CD sync
  enabled: false  # if false, run `restart-pods` yourself
  timeoutSeconds: 840  # for all pods together; give Helm's --timeout a minute more
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 256Mi}
  podLabels: {}
  podAnnotations: {}

installCheck:  # an idle pod that lets `helm install --wait` wait for a node; an upgrade removes it
  enabled: true
  resources:
    requests: {cpu: 10m, memory: 32Mi}
    limits: {memory: 64Mi}

maintenance: false  # if true, new pods mount their volumes but do not run a node

# Options for `quorate serve`, without the dashes. `true` sets a flag, and a list repeats an option.
options:
  log-format: json

tls:
  # A secret with ca.crt, plus either node-ID.crt and node-ID.key for each node, or a shared
  # tls.crt and tls.key.
  secret: ""  # by default NAME-tls
  certManager:
    issuerRef: {}  # in place of `secret`, such as {name: my-authority, kind: ClusterIssuer}
    dnsNames: []  # in addition to the services' names

password:  # for the user `default`
  secret: ""  # by default the TLS secret; required with cert-manager
  key: admin-password

storage:  # per node
  size: 10Gi
  className: ""

resources:  # no CPU limit, because a throttled leader misses its heartbeats
  requests: {cpu: 500m, memory: 1Gi, ephemeral-storage: 1Gi}  # ephemeral-storage is for /tmp
  limits: {memory: 1Gi}

spread:  # `required` or `preferred`
  machines: required  # one pod per machine
  zones: preferred  # `required` spreads the pods evenly over three zones or more

archive:
  url: ""  # s3://BUCKET/PREFIX
  secret: ""  # with variables such as AWS_ACCESS_KEY_ID
  claim: ""  # in place of `url`: a ReadWriteMany volume claim

# For all objects and pods, but not the volume claims. Quote numbers and booleans in labels and
# annotations, or use --set-string.
commonLabels: {}

service:
  annotations: {}  # for the service that clients connect to

serviceAccount:
  annotations: {}  # creates the account NAME for the nodes, such as for a cloud role for the archive

clusterDomain: cluster.local  # for the full names in certificates
ipFamilyPolicy: ""  # PreferDualStack gives the services addresses of both families

networkPolicy:
  enabled: false
  # Entries of a policy's `from`. An empty list admits only the nodes.
  clients: [{podSelector: {}}]  # port 7001; by default the pods of this namespace
  http: []  # port 9001, for Prometheus and browsers

monitoring:
  scrape: false  # a ScrapeConfig for the Prometheus Operator
  secret: ""  # contains the `username` and `password` for scraping
  # The alerts and the dashboard cover all clusters, so enable them in only one release.
  alerts: false  # a PrometheusRule
  dashboard: false  # a ConfigMap for Grafana's sidecar
  labels: {}  # the labels by which Prometheus selects its resources

# By default, pods meet the `restricted` standard, with 10001 as runAsUser, runAsGroup and fsGroup.
openShift: false  # if true, omits those ids, because OpenShift assigns its own
podSecurityContext: {}  # each field replaces the chart's, and null removes it
securityContext: {}  # the same for containers

# Standard Kubernetes settings for the pods.
podLabels: {}
podAnnotations: {}
nodeSelector: {}
affinity: {}  # in addition to the rules from `spread`
tolerations: []
priorityClassName: ""
serviceAccountName: ""  # an existing account, in place of `serviceAccount`
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
