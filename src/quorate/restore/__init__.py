"""Restore and recovery: replays an archive, a backup or a node's data, and makes a new cluster.

This package does no I/O of its own. It works through an `Archive` and a `Disk`.
"""
