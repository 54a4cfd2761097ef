"""Values in RDB, the format in which Redis and Valkey save their data, send it, and answer `DUMP`.

It has no specification but their `rdb.h` and `rdb.c`. docs/reference/export-formats.md lists what
is understood. `DUMP`, `RESTORE` and the import all use this package; `transfer.rdb` adds the
outline of a file.

No library for Python keeps all data. `rdb-py` 0.4 drops the deadlines of fields and the libraries,
silently omits streams, and reads only files of Redis up to 8.6. `rdbtools` had its last release
before Redis 7.0. Compression and checksum come from `python-neo-lzf` and `anycrc`.
"""
