"""Databases, keys and values in memory, with snapshots and undo. They know no command."""
