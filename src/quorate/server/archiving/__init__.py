"""Copies a node's committed entries and some of its snapshots into the archive (`--archive`).

The store is used in threads, and no failure of it stops the node.
"""
