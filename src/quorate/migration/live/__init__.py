"""Imports a running Redis or Redis Cluster by acting as its replica until the switch (cutover).

`live_import` is the entry point. One `SourceFeed` per shard receives a snapshot and then a stream
of changes. `SourceMirror` applies the changes to the cluster. If a change cannot be applied,
`SourceFollower` fetches the affected keys from the source again.
"""
