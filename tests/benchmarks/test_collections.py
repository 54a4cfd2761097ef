from itertools import islice

import pytest
from benchmarks.harness.collection_data import LoneMachine, typical_key
from benchmarks.sizes.collection_memory import SHAPES, in_quorate
from benchmarks.speed.collection_instructions import OPERATIONS, requests

LENGTHS = {"list": b"LLEN", "hash": b"HLEN", "set": b"SCARD", "zset": b"ZCARD"}


@pytest.mark.parametrize("kind", OPERATIONS)
def test_counted_operations_find_their_members_and_keep_the_size(kind):
    machine = LoneMachine()
    machine.execute(typical_key(kind, b"key", 10))
    for operation in OPERATIONS[kind]:
        for commands in islice(requests(kind, operation, 10, [b"key"]), 20):
            assert None not in [machine.execute(words) for words in commands]
            assert machine.execute([LENGTHS[kind], b"key"]) == 10


@pytest.mark.long
@pytest.mark.parametrize("shape", SHAPES, ids=lambda shape: shape.title)
def test_each_key_of_a_shape_is_counted(shape):
    shape = shape._replace(size=min(shape.size, 1000))
    (_, one), (_, two) = in_quorate(shape, 1), in_quorate(shape, 2)
    assert two == 2 * one > shape.size
