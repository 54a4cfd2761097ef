# Spreads keys over three clusters, each behind a `quorate proxy`; see docs/operate/several-clusters.md.
quorate:
  listen: 127.0.0.1:6379
  redis: true
  # These three settings and the servers' names and weights decide which cluster stores a key.
  hash: murmur
  hash_tag: "{}"
  distribution: ketama
  # Ejecting a cluster would route its keys to another cluster, which does not have their values.
  auto_eject_hosts: false
  # More connections would reorder the commands of a pipeline.
  server_connections: 1
  # No `timeout`: the proxy's error says whether a write may have been executed.
  servers:
    - 127.0.0.1:6381:1 first
    - 127.0.0.1:6382:1 second
    - 127.0.0.1:6383:1 third
