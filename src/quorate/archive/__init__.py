"""A cluster's archive: a copy of its log and some snapshots, for point-in-time recovery.

The log is stored as *pieces*: objects that each hold a range of committed entries.
`quorate.server.archiving` writes the archive, and `quorate.restore` reads it.

This package does no I/O of its own. It reads and writes through an `ObjectStore`.
"""
