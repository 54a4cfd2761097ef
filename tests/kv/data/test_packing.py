"""The forms in which a database stores values."""

import gc
import sys

import pytest

from quorate.kv.data.packing import Expiring, RecentHashes, pack
from quorate.kv.data.types.hash_value import Hash


@pytest.mark.parametrize("stored", [pack(Hash()), Expiring(b"value", 1)])
def test_stored_form_is_small_and_ignored_by_the_garbage_collector(stored):
    assert not gc.is_tracked(stored)
    assert not gc.is_tracked({b"key": stored}) or sys.version_info >= (3, 14)  # tracks all dicts
    assert sys.getsizeof(stored) <= 48


def test_recent_hash_shares_no_fields_with_a_command():
    recent, value = RecentHashes(), Hash()
    value.set(b"state", b"idle")
    idle = pack(value)
    value.set(b"state", b"busy")
    busy = pack(value)
    recent.add(7, busy, value)
    for packed, state in ((busy, b"busy"), (busy, b"busy"), (idle, b"idle"), (idle, b"idle")):
        value.set(b"state", b"never stored")
        value = recent.unpack(7, packed)
        assert (value.members, value.content_bytes) == ({b"state": state}, 9)
