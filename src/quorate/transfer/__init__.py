"""The import and export formats: RDB, AOF, Redis's replication stream, and JSON Lines.

Readers yield format-independent `records` or Redis commands, and `translation` converts both into
commands for a cluster. This package does no I/O of its own.
"""
