"""CRC32C, the checksum used for all files and for all frames between nodes.

We prefer google-crc32c: it takes 70 ns for a short message where anycrc takes 210 ns, and each
write is checksummed several times. However, it has no wheel for musl and installs there without its
C extension. Its Python fallback is so slow for a large value that a node would lose its leadership,
so we use anycrc in that case.
"""

import warnings
from collections.abc import Callable

value: Callable[[bytes], int]
"""The checksum of a message."""
extend: Callable[[int, bytes], int]
"""The checksum of a message followed by more data, given the message's checksum."""

try:
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # it warns about its slow fallback, which we do not use
        from google_crc32c import cext
except ImportError:
    import anycrc

    _calculate = anycrc.Model("CRC32-ISCSI").calc

    def _extend(checksum: int, data: bytes) -> int:
        return int(_calculate(data, checksum))

    value, extend = _calculate, _extend
else:
    value, extend = cext.value, cext.extend
