"""Restore and recovery: replays an archive, a backup or a node's data to create a new cluster.

This package does no I/O of its own. It works through an `Archive` and a `Disk`.
"""
