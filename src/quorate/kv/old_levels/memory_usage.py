"""`MEMORY USAGE` at levels 3 and 4, which do not keep the computed memory of each key."""

from itertools import islice
from typing import Final

from quorate.kv.data.database import Database
from quorate.kv.data.hashed_dict import HashedDict
from quorate.kv.data.packing import KEY_BYTES
from quorate.kv.data.types.hash_value import Hash

MAX_SAMPLES: Final = 1_000
_DEFAULT_SAMPLES: Final = 5
_FIELD_BYTES: Final = 110


def sampled_memory(database: Database, key: bytes, samples: int | None) -> int | None:
    """Estimates a key's size. For a hash it reads `samples` fields; 0 means `MAX_SAMPLES`."""
    value = database.get(key)
    if value is None:
        return None
    if not isinstance(value, Hash):
        return KEY_BYTES + len(key) + len(value)
    count = _DEFAULT_SAMPLES if samples is None else min(samples or MAX_SAMPLES, MAX_SAMPLES)
    fields = value.members if isinstance(value.members, HashedDict) else HashedDict(value.members)
    sizes = [len(field) + len(content) for _, field, content in islice(fields.items(), count)]
    return KEY_BYTES + len(key) + len(value) * (_FIELD_BYTES + sum(sizes) // len(sizes))
