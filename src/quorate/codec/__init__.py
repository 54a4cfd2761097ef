"""Entries, records on the disk and messages between nodes, as bytes."""
