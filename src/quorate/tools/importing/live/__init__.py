"""Follows a running Redis or Redis Cluster as a replica, until the switch. `live_import` runs it.

A `SourceFeed` for each shard receives a snapshot, and then the changes, which `SourceMirror`
applies. `SourceFollower` fetches the keys for which that fails.
"""
