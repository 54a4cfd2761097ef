"""Records as JSON Lines. The format is a promise to later releases: docs/export.md defines it."""

from quorate.transfer.json_lines.reader import read_records
from quorate.transfer.json_lines.writer import lines_of

__all__ = ["lines_of", "read_records"]
