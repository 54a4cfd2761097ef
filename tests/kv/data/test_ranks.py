"""`HashedDict.key_at`, compared with a sorted list."""

import random
from zlib import crc32

from quorate.kv.data.hashed_dict import HashedDict

COLLIDING = (b"plumless", b"buckeroo")


def test_ranks_follow_from_the_keys_while_buckets_split_and_merge():
    assert crc32(COLLIDING[0]) == crc32(COLLIDING[1])
    rng, hashed, present = random.Random(1), HashedDict(), set()
    keys = [word + b"%d" % number for number in range(1_500) for word in COLLIDING]
    for size in (5, 256, 257, 600, 3_000, 2_000, 300, 40, 0, 1_000, 1):
        wanted = set(rng.sample(keys, size))
        for key in sorted(present - wanted):
            hashed.pop(key)
        for key in sorted(wanted):
            hashed.set(key, 1)
        present = wanted
        expected = sorted(present, key=lambda key: (crc32(key), key))
        for each in (hashed, hashed.copy()):
            assert [each.key_at(rank) for rank in range(size)] == expected
            assert each.key_bytes == sum(map(len, present))
