import random

import pytest

from quorate.kv.data.types.streams.rows import CHUNK_ROWS, SortedRows

pytestmark = pytest.mark.long


def test_same_as_a_sorted_dict():
    rng, rows, twin = random.Random(1), SortedRows(), {}
    keys = [b"%03d" % number for number in range(3 * CHUNK_ROWS)]
    for value in (b"first", b"", b"again", b""):
        chosen = rng.sample(keys, 600) if value else [*keys[200:], *keys[:190]]
        for key in chosen:
            rows.set(key, value)
            twin[key] = value
        ordered = sorted(row for row in twin.items() if row[1])
        assert [*rows.rows_with(b"")] == ordered
        assert (len(rows), rows.content_bytes) == (len(ordered), 8 * len(ordered))
        for key in keys:
            near = [row for row in ordered if row[0][0] == key[0]]
            later, earlier = [r for r in near if r[0] >= key], [r for r in near if r[0] < key]
            assert rows.get(key) == twin.get(key, b"")
            assert rows.first_from(key, key[:1]) == (later[0] if later else (b"", b""))
            assert rows.last_before(key, key[:1]) == (earlier[-1] if earlier else (b"", b""))
