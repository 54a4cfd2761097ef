"""Writes the data directory that `test_released_data.py` opens, with the code of the release.

    .venv/bin/python -m tests.integration.compatibility.record

The directory belongs to node 1, which was ended with `kill -9`. Its snapshot has three voters, a
learner and a removed node. After the snapshot, the log has writes and the removal of two voters, so
that node 1 can lead alone. The answers of the release are stored too: the values, the members, and
the calls of sessions with their replies.
"""

import json
import tarfile
import tempfile
from pathlib import Path

import redis
from tests.integration.compatibility.released import COMMIT, released_program
from tests.integration.compatibility.sample_nodes import SAMPLES
from tests.support.machines import Machines

DATA = SAMPLES / f"{COMMIT}.tar.gz"
ANSWERS = SAMPLES / f"{COMMIT}.json"

CLUSTER_ID = "released"
KEYS = ["text", "binary \0\r\n\xff", "empty", "story", "many-1", "many-2", "tail", "gone"]
LARGE = b"0123456789abcdef" * 65536
"""The value of the key `large`: as long as a value may be."""


def call(client, *command):
    """Returns the reply, or the text of the error; texts are decoded as Latin-1."""
    execute = client.execute_command
    try:
        reply = execute(*(str(part).encode("latin-1") for part in command))
    except redis.ResponseError as error:
        return f"{type(error).__name__}: {error}"
    return reply.decode("latin-1") if isinstance(reply, bytes) else reply


class Session:
    """A client with a session; it records its calls and their replies."""

    def __init__(self, client):
        self._client = client
        self._number = call(client, "QUORATE.SESSION")
        self.calls = []

    def write(self, *command, acked=0):
        once = ["ONCE", self._number, len(self.calls) + 1, acked, *command]
        self.calls.append({"call": once, "reply": call(self._client, *once)})


def status_of(machine):
    status = machine.status()
    assert status is not None
    return status


def record(machines):
    """Runs the cluster; returns node 1's data directory and the answers."""
    first, second, third = machines.found(
        3, cluster_id=CLUSTER_ID, options=["--max-raft-state=never"]
    )
    if machines.leader(machines.all) is not first:
        machines.member("transfer", first.node)
    learner, removed = machines.new(4), machines.new(5)
    learner.start(f"--join={first.client}")
    machines.wait_until_up(learner)
    machines.member("add", learner.client, "--learner")
    machines.join(removed)
    removed_ids = {removed.node: removed.data_id}
    machines.remove(removed)

    client = redis.Redis(port=first.port)
    client.set("text", "written before the snapshot")
    call(client, "SET", "binary \0\r\n\xff", bytes(range(256)).decode("latin-1"))
    client.set("empty", "")
    client.set("large", LARGE)
    client.mset({"many-1": "1", "many-2": "2"})
    client.set("gone", "deleted behind the snapshot")
    before = Session(client)
    before.write("SET", "story", "once")
    before.write("APPEND", "story", " upon")
    before.write("APPEND", "story", " a", acked=1)
    before.write("DEL", "nothing")
    before.write("APPEND", "large", "!")  # one byte too many
    machines.quorate("snapshot", f"--servers={first.client}")
    snapshot_index = status_of(first).snapshot_index
    assert snapshot_index > 0

    before.write("APPEND", "story", " time", acked=1)
    behind = Session(client)
    behind.write("APPEND", "tail", "written behind the snapshot")
    behind.write("MSET", "many-1", "one", "many-2", "two")
    client.delete("gone")
    for voter in (third, second):
        removed_ids[voter.node] = voter.data_id
        machines.remove(voter)
    learner.stop()  # so that no test connects to it, its address becomes unused
    machines.member("set-address", learner.node, "127.0.0.1:1", "127.0.0.1:2")
    values = {key: call(client, "GET", key) for key in KEYS}
    client.close()
    status = status_of(first)
    first.kill()
    return first.data_dir, {
        "values": values,
        "sessions": [before.calls, behind.calls],
        "members": {member.id: member.votes for member in status.members},
        "removed_data_ids": removed_ids,
        "data_id": status.data_id,
        "snapshot_index": snapshot_index,
        "last_index": status.last_index,
        "term": status.term,
    }


def main():
    with tempfile.TemporaryDirectory() as directory:
        program = released_program()
        with Machines(Path(directory) / "machines", program) as machines:
            data_dir, answers = record(machines)
            with tarfile.open(DATA, "w:gz") as archive:  # the empty parts of segments compress well
                archive.add(data_dir, "data")
    ANSWERS.write_text(json.dumps(answers, indent=1) + "\n")


if __name__ == "__main__":
    main()
