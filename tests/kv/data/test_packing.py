"""The forms in which a database stores values."""

import gc
import sys

import pytest

from quorate.kv.data.packing import Expiring, pack
from quorate.kv.data.types.hash_value import Hash


@pytest.mark.parametrize("stored", [pack(Hash()), Expiring(b"value", 1)])
def test_stored_form_is_small_and_ignored_by_the_garbage_collector(stored):
    assert not gc.is_tracked(stored)
    assert not gc.is_tracked({b"key": stored}) or sys.version_info >= (3, 14)  # tracks all dicts
    assert sys.getsizeof(stored) <= 48
