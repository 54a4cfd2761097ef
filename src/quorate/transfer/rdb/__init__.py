"""Reads RDB, the format in which Redis and Valkey save their data, send it, and answer `DUMP`.

It has no specification but their `rdb.h` and `rdb.c`. docs/operate/export.md lists what is
understood, and says why no library does this.
"""

from quorate.transfer.rdb.reader import (
    SIGNATURE_BYTES,
    SIGNATURES,
    read_dump,
    read_libraries,
    read_records,
)

__all__ = ["SIGNATURES", "SIGNATURE_BYTES", "read_dump", "read_libraries", "read_records"]
