"""The checksum, by google-crc32c and by anycrc, which replaces it on musl."""

import runpy
import sys
import types

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.codec import crc32c

pytestmark = pytest.mark.lowest_versions


@pytest.fixture(scope="module", params=["as installed", "without the C of google-crc32c"])
def checksums(request):
    if request.param == "as installed":
        return crc32c
    with pytest.MonkeyPatch.context() as patches:
        for name in [name for name in sys.modules if name.startswith("google_crc32c")]:
            patches.delitem(sys.modules, name)
        patches.setitem(sys.modules, "google_crc32c._crc32c", None)
        module = types.SimpleNamespace(**runpy.run_path(crc32c.__file__))
    assert module.value.__module__.startswith("anycrc")
    return module


def extend_by_bits(checksum, data):
    register = checksum ^ 0xFFFFFFFF
    for byte in data:
        register ^= byte
        for _ in range(8):
            register = register >> 1 ^ (0x82F63B78 if register & 1 else 0)
    return register ^ 0xFFFFFFFF


@pytest.mark.parametrize(
    ("data", "checksum"),
    [
        (b"", 0),
        (b"123456789", 0xE3069283),
        (bytes(32), 0x8A9136AA),  # RFC 3720, appendix B.4, as the next two
        (b"\xff" * 32, 0x62A8AB43),
        (bytes(range(32)), 0x46DD794E),
    ],
)
def test_published_examples(checksums, data, checksum):
    assert checksums.value(data) == checksum


@pytest.mark.long
@given(st.integers(0, 2**32 - 1), st.binary(max_size=400), st.integers(0, 300))
def test_same_as_bit_by_bit(checksums, checksum, beginning, zeros):
    data = beginning + bytes(zeros)
    assert checksums.extend(checksum, data) == extend_by_bits(checksum, data)


def test_every_length(checksums):
    data = bytes(number * number % 251 for number in range(1500))
    expected = 0
    for length in range(len(data)):
        assert checksums.value(data[:length]) == expected
        expected = extend_by_bits(expected, data[length : length + 1])


def test_checksum_in_pieces(checksums):
    data = bytes(range(256)) * 4096
    for middle in (0, 1, 500_000, len(data)):
        assert checksums.extend(checksums.value(data[:middle]), data[middle:]) == crc32c.value(data)
