# docs/operate/deploy/kubernetes.md explains the chart. NAME is the release's name, with `quorate-`
# before it unless it begins with `quorate`.

image:
  repository: registry.example.com/quorate  # where you have pushed the image
  tag: ""  # by default the chart's appVersion
  pullSecrets: []  # names

clusterId: my-cluster  # changes only with a restore
replicas: 3
removedNodes: []  # to lower `replicas`: the nodes that `quorate member remove` has removed

# What a node does on an empty volume.
#   rejoin: it takes its place again. If all volumes are empty, a new cluster begins.
#   wait: it waits for `quorate member rejoin` or `add`, and never founds a cluster.
onEmptyVolume: rejoin

maintenance: false  # new pods have their volumes, but run no node

# Options of `quorate serve`, without the dashes. `true` gives a flag, and a list repeats an option.
options:
  log-format: json

tls:
  # A secret with ca.crt, and node-ID.crt and node-ID.key of each node or one tls.crt and tls.key.
  secret: ""  # by default NAME-tls
  certManager:
    issuerRef: {}  # in place of `secret`, such as {name: my-authority, kind: ClusterIssuer}
    dnsNames: []  # besides those of the services

password:  # of the user `default`
  secret: ""  # by default the secret for TLS; required with cert-manager
  key: admin-password

storage:  # of each node
  size: 10Gi
  className: ""

resources:  # no limit on the processor: a throttled leader misses its heartbeats
  requests: {cpu: 500m, memory: 1Gi, ephemeral-storage: 1Gi}  # the last is for /tmp
  limits: {memory: 1Gi}

spread:  # `required` or `preferred`
  machines: required  # one pod on each
  zones: preferred  # `required` spreads the pods evenly over three zones or more

archive:
  url: ""  # s3://BUCKET/PREFIX
  secret: ""  # with variables such as AWS_ACCESS_KEY_ID
  claim: ""  # in place of `url`: a ReadWriteMany volume claim

networkPolicy:
  enabled: false
  # Entries of a policy's `from`. An empty list admits only the nodes.
  clients: [{podSelector: {}}]  # port 7001; by default the pods of this namespace
  http: []  # port 9001, for Prometheus and browsers

monitoring:
  scrape: false  # a ScrapeConfig for the Prometheus Operator
  secret: ""  # with the `username` and `password` for that
  # These two cover all clusters: enable them in one release.
  alerts: false  # a PrometheusRule
  dashboard: false  # a ConfigMap for Grafana's sidecar
  labels: {}  # by which Prometheus selects its resources

# For the pods, as Kubernetes defines them.
podLabels: {}
podAnnotations: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
serviceAccountName: ""
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
