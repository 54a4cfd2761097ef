"""Follows a running Redis or Redis Cluster as a replica, until the switch. `live` runs it."""
