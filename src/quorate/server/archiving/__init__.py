"""Copies a node's committed entries and some of its snapshots into the archive (`--archive`).

The object store is accessed from background threads, and its failures never stop the node.
"""
