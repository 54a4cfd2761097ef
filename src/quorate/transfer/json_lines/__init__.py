"""Reads and writes records as JSON Lines, a format that later releases can also read.

See docs/operate/export.md#formats.
"""

from quorate.transfer.json_lines.reader import read_records
from quorate.transfer.json_lines.writer import lines_of

__all__ = ["lines_of", "read_records"]
