"""Reads and writes values in RDB, the format Redis and Valkey use to save, send and `DUMP` data.

The only specification is their `rdb.h` and `rdb.c`. docs/operate/export.md#formats lists what
Quorate supports. `DUMP`, `RESTORE`, the import and the export all use this package; `transfer.rdb`
and `transfer.rdb_writer` add the structure of a whole file.

We have our own parser because no Python library preserves all data. `rdb-py` 0.4 drops hash field
expiry times and function libraries, silently omits streams, and reads only files from Redis up to
8.6. `rdbtools` was last released before Redis 7.0. Compression and checksums come from
`python-neo-lzf` and `anycrc`.
"""
