"""Writes the samples of level 9, as `record_level_7.py` describes them, with what that level adds.

    .venv/bin/python -m tests.integration.compatibility.record_level_9

It was run with the code of release 0.5.0. The snapshot and the log after it each contain every type
of collection in packed and unpacked form.
"""

from tests.integration.compatibility.record_level_7 import main, succeed
from tests.integration.compatibility.record_level_8 import WITH_ROOM, write_level_8
from tests.integration.compatibility.sample_nodes import YEAR_2200_MS
from tests.replica.recorded_logs.level9 import KINDS, adding

_READS = {
    "list": "LRANGE {} 0 -1",
    "hash": "HGETALL {}",
    "set": "SMEMBERS {}",
    "zset": "ZRANGE {} 0 -1",
}
_SIZES = (512, 513)


def write_level_9(client, name):
    succeed(client, WITH_ROOM)
    for kind, (command, member) in KINDS.items():
        for size in _SIZES:
            succeed(client, adding(kind, f"{name}:{kind}:{size}", size))
        succeed(client, f"{command} {name}:{kind}:long {member.format('x' * 300)}")
        succeed(client, f"PEXPIREAT {name}:{kind}:long {YEAR_2200_MS}")
    return write_level_8(client, name)


def reads_of_level_9():
    return [
        read.format(f"{name}:{kind}:{size}")
        for name in ("early", "late")
        for kind in KINDS
        for size in (*_SIZES, "long")
        for read in (_READS[kind], "PEXPIRETIME {}")
    ]


if __name__ == "__main__":
    main(9, write_level_9, reads_of_level_9())
