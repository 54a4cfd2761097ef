"""Writes the log and the snapshots of a node without blocking its event loop."""
