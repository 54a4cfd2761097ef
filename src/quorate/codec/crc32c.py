"""CRC32C, the checksum of all files and of all frames between nodes.

google-crc32c takes 70 ns for a short message, and anycrc 210 ns, which each write would pay several
times. But google-crc32c has no wheel for musl, and installs there without its C: a loop over the
bytes, so slow for a large value that a node would lose its leadership. anycrc then takes its place.
"""

import warnings
from collections.abc import Callable

value: Callable[[bytes], int]
"""The checksum of a message."""
extend: Callable[[int, bytes], int]
"""The checksum of a message followed by more data, given the message's checksum."""

try:
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # it warns about its slow loop, which is not used here
        from google_crc32c import cext
except ImportError:
    import anycrc

    _calculate = anycrc.Model("CRC32-ISCSI").calc

    def _extend(checksum: int, data: bytes) -> int:
        return int(_calculate(data, checksum))

    value, extend = _calculate, _extend
else:
    value, extend = cext.value, cext.extend  # type: ignore[attr-defined]
