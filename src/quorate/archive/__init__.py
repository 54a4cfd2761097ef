"""A cluster's archive: its log and some snapshots, for restoring to any point in time.

This package does no I/O of its own. It reads and writes through an `ObjectStore`.
"""
