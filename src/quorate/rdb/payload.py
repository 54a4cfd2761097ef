"""Reads the payload of `DUMP`: one value without its key, the version of RDB, and a checksum."""

import io
from typing import Final

from quorate.rdb.encodings import Encodings
from quorate.rdb.errors import ChecksumError
from quorate.rdb.scanner import MAX_STRING_BYTES, Scanner
from quorate.rdb.skipping import skip_key_metadata
from quorate.rdb.values import RdbValue

KEY_METADATA: Final = 243
"""The opcode of what modules have attached to the next key, from Redis 8.6 on."""
_FOOTER_BYTES: Final = 10


class Payload:
    """A payload whose checksum is right. Its methods raise `RdbError`, and may pause.

    Args:
        data: its bytes.
        needs_checksum: whether a checksum of zero, which stands for none, is refused.
        max_string_bytes: see `Scanner`.

    Attributes:
        encodings: the types of its version.
        scanner: reads its content.
    """

    def __init__(
        self, data: bytes, *, needs_checksum: bool = False, max_string_bytes: int = MAX_STRING_BYTES
    ) -> None:
        if len(data) < _FOOTER_BYTES:
            raise ChecksumError(
                f"the RDB data ends too early, at byte {len(data)}: copy all of it again"
            )
        self._end = len(data) - _FOOTER_BYTES
        whole = Scanner(io.BytesIO(data))
        whole.skip(self._end)
        self.encodings = Encodings(int.from_bytes(whole.take(2), "little"))
        whole.check_sum(is_required=needs_checksum)
        self.scanner = Scanner(io.BytesIO(data), max_string_bytes)

    @property
    def has_more(self) -> bool:
        return self.scanner.offset < self._end

    def value(self) -> RdbValue:
        """Begins to read the value. Consume its members, and then call `check_end`."""
        code = self.scanner.byte()
        if code == KEY_METADATA and not self.encodings.is_valkey:
            skip_key_metadata(self.scanner)
            code = self.scanner.byte()
        read = self.encodings.readers.get(code)
        if read is None:
            raise self.encodings.unknown(code, self.scanner)
        return read(self.scanner)

    def check_end(self) -> None:
        if self.scanner.offset != self._end:
            raise self.scanner.damaged("the value does not end where the payload does")
