"""Writes the samples of level 10, as `record_level_7.py` describes them, with what that level adds.

    .venv/bin/python -m tests.integration.compatibility.record_level_10

It was run with the code of release 0.6.0. The snapshot and the log after it each contain a list of
many chunks, a set that was packed again, and a hash that waits to be packed.
"""

from tests.integration.compatibility.record_level_7 import main, succeed
from tests.integration.compatibility.record_level_8 import WITH_ROOM
from tests.integration.compatibility.record_level_9 import reads_of_level_9, write_level_9
from tests.replica.recorded_logs.level9 import adding

_READS = ("LRANGE {}:chunks 0 -1", "SMEMBERS {}:shrunk", "HGETALL {}:waiting")


def write_level_10(client, name):
    for line in (
        WITH_ROOM,
        adding("list", f"{name}:chunks", 1100),
        f"LSET {name}:chunks 600 {'x' * 300}",
        adding("set", f"{name}:shrunk", 520),
        f"SPOP {name}:shrunk 72",
        adding("hash", f"{name}:waiting", 60),
        f"HEXPIRE {name}:waiting 900 FIELDS 1 1",
        f"HPERSIST {name}:waiting FIELDS 1 1",
    ):
        succeed(client, line)
    return write_level_9(client, name)


def reads_of_level_10():
    return reads_of_level_9() + [read.format(name) for name in ("early", "late") for read in _READS]


if __name__ == "__main__":
    main(10, write_level_10, reads_of_level_10())
