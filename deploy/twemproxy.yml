# Spreads keys over three clusters, each behind a `quorate proxy`; see twemproxy.md.
#
# Keep the list of servers fixed, and identical on all machines. Keys are never rebalanced. If you
# add a fourth cluster, about a quarter of the keys appear to be lost. If you remove that cluster
# again, their old values return. So start with empty clusters, and with enough of them. You can
# move nodes to other machines later.
#
# With TLS, give each Quorate proxy its cluster's --tls-dir. twemproxy logs in only as `default`, the
# administrator. Add the same password to all clusters with `ACL SETUSER default >PASSWORD`, write it
# as `redis_auth` into a copy of this file with the mode 0600, and give it to the clients.
#
# twemproxy 0.5 does not support MULTI, WATCH, SELECT, SCAN, SCRIPT LOAD, blocking pops, streams,
# subscriptions or any of Quorate's own commands. Newer forms, such as EXPIRE ... NX and HEXPIRE,
# work only in scripts.
#
# Envoy's Redis filter spreads keys in a similar way. It has not been tried with Quorate.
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
