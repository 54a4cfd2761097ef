"""The internal reads that implement `CLUSTER COUNTKEYSINSLOT` and `GETKEYSINSLOT`.

Keys are not indexed by slot, so both scan the database.
"""

from collections.abc import Iterator
from itertools import islice

from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family
from quorate.protocol.replies import Reply
from quorate.protocol.slots import slot_of
from quorate.slices import pause_point

SLOT_READS = Family("internal")
"""Separate from `keys.INTERNAL`, whose contents would otherwise depend on importing this module."""

_KEY_STEPS = 8
_BYTES_PER_STEP = 16


@SLOT_READS.command("SLOTSIZE index", "readonly", "The number of keys in a slot.", is_slow=True)
def slot_size(context: Context, slot: int) -> Reply:
    return sum(1 for _ in _keys_in(context, slot))


@SLOT_READS.command("SLOTKEYS index count", "readonly", "Some keys of a slot.", is_slow=True)
def slot_keys(context: Context, slot: int, count: int) -> Reply:
    keys = list(islice(_keys_in(context, slot), count))
    context.check_reply(sum(map(len, keys)))
    return keys


def _keys_in(context: Context, slot: int) -> Iterator[bytes]:
    database = context.database
    stored, size = database.stored
    context.spend(_KEY_STEPS * stored + size // _BYTES_PER_STEP)
    for bucket in database.buckets():
        pause_point()
        yield from database.existing([key for key in bucket if slot_of(key) == slot])
