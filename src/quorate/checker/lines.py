"""Reads and writes the checker's histories as JSON Lines (docs/checker.md, "The format")."""

from quorate.testing.checker.history import (
    HistoryFormatError,
    encode_operation,
    read_history,
    to_bytes,
    to_text,
)

__all__ = ["HistoryFormatError", "encode_operation", "read_history", "to_bytes", "to_text"]
