"""The archive of a cluster: its log and some snapshots, from which any moment can be restored.

This package does no I/O of its own. It reads and writes through an `ObjectStore`.
"""
