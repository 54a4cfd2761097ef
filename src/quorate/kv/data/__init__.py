"""Databases, keys and values in memory, with snapshots and undo. Nothing here knows commands."""
