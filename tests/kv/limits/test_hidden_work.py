"""Short commands on collections do little work, or count it."""

import tracemalloc

import pytest
from tests.kv.server import Server


def test_a_write_does_not_copy_the_field_that_expires_next():
    server, long = Server(), bytes(1_000_000)
    server.write("HSET", "h", long, 1)
    server.write("HEXPIRE", "h", 9, "FIELDS", 1, long)
    tracemalloc.start()
    try:
        assert server.write("HSET", "h", "short", 1) == 1
        assert tracemalloc.get_traced_memory()[1] < len(long)
    finally:
        tracemalloc.stop()


@pytest.mark.long
def test_a_transaction_counts_the_members_that_object_looks_at_from_level_5_on():
    for level in (4, 5):
        server = Server(level)
        server.write("HSET", "h", *range(1000))
        replies = server.transact(*[("OBJECT", "ENCODING", "h")] * 400)
        assert replies[:300] == [b"listpack"] * 300
        assert ("looks at more than" in repr(replies[-1])) == (level == 5)
