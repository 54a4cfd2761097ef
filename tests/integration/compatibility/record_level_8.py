"""Writes the samples of level 8, as `record_level_7.py` describes them, with what that level adds.

    .venv/bin/python -m tests.integration.compatibility.record_level_8

It was run with the code of release 0.4.0. At the snapshot the cluster is full, and has debts.
"""

from uuid import UUID

from tests.integration.compatibility.record_level_7 import main, succeed, write_level_7
from tests.replica.recorded_logs.level8 import ENDLESS

TAKEN_JOB = f"""'{{"id":"{UUID(int=8)}"}}'"""
"""A word of a line. Each half of the samples has popped this job in a full cluster."""

WITH_ROOM = "CONFIG SET maxmemory 16mb"


def write_level_8(client, name):
    succeed(client, WITH_ROOM)
    calls = write_level_7(client, name)
    closed = client("QUORATE.SESSION")
    for line in (
        f"QUORATE.CLOSE {closed}",
        "QUORATE.MEMBER PREFER",
        "QUORATE.MEMBER PREFER 1",
        f"RPUSH {name}:jobs {TAKEN_JOB}",
        "CONFIG SET maxmemory 1mb maxmemory-policy noeviction",
        f"LPOP {name}:jobs",
        f"SADD {name}:workers ann",
    ):
        succeed(client, line)
    if name == "late":
        succeed(client, WITH_ROOM)
    assert "work exceeds" in client.call("EVAL", ENDLESS, 1, name)["error"]
    refused = f"ONCE {closed} 1 0 INCR counted"
    return calls | {refused: client(refused)}


if __name__ == "__main__":
    main(8, write_level_8)
