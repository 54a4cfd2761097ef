"""`quorate import`: a client that writes a file, or a running Redis, into a cluster.

A file is read twice: `loader.check` reads it to its end, and `Loader` writes it. A running Redis
sends such a file to `ReplicaLink`, and then its changes, which `SourceMirror` applies.
`SourceFollower` fetches the keys for which that fails, and `Switch` decides when both sides are
equal. Those parts are in `following`, with a `SourceFeed` for each shard. Append-only files are in
`aof`.
"""
