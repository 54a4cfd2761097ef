"""Writes the samples of level 11, as `record_level_7.py` describes them, with what that level adds.

    .venv/bin/python -m tests.integration.compatibility.record_level_11

It was run with the code of release 0.8.0. The snapshot and the log after it each contain a packed
hash with expiring fields, and a lock's key that a flush and a swap have left in its database.
"""

from tests.integration.compatibility.record_level_7 import main, succeed
from tests.integration.compatibility.record_level_8 import WITH_ROOM
from tests.integration.compatibility.record_level_10 import reads_of_level_10, write_level_10
from tests.integration.compatibility.sample_nodes import YEAR_2200_MS
from tests.replica.recorded_logs.level9 import adding

_READS = (
    *("HGETALL {}:fields", "HPEXPIRETIME {}:fields FIELDS 4 0 1 2 3"),
    *("SELECT 5", "GET quorate:lock:{}", "EXISTS {}:flushed", "SELECT 0"),
)


def write_level_11(client, name):
    for line in (
        WITH_ROOM,
        adding("hash", f"{name}:fields", 100),
        f"HPEXPIREAT {name}:fields {YEAR_2200_MS} FIELDS 2 1 2",
        f"HPEXPIRE {name}:fields 1 FIELDS 1 3",
        "SELECT 5",
        f"MSET quorate:lock:{name} held {name}:flushed 1",
        *("FLUSHDB", "SWAPDB 5 6", "SELECT 0"),
    ):
        succeed(client, line)
    return write_level_10(client, name)


def reads_of_level_11():
    new = [read.format(name) for name in ("early", "late") for read in _READS]
    return reads_of_level_10() + new


if __name__ == "__main__":
    main(11, write_level_11, reads_of_level_11())
