"""In-memory databases, keys and values, with snapshots and rollback. Independent of commands."""
