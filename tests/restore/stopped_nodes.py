"""The data directory of a stopped node, with the log that a test gives."""

from quorate.codec.batch import OpenSession, Submission, encode_batch
from quorate.kv.catalogue import COMMANDS
from quorate.kv.formats.entries import LoggedTransaction, encode_request
from quorate.kv.writes import encode_write
from quorate.raft.configuration import Member
from quorate.raft.entry import Entry, EntryKind
from quorate.raft.ready import LogWrite
from quorate.replica.records import LevelChange
from quorate.replica.replicated_state import encode_level
from quorate.storage.store import Store

DATE_MS = 1_798_200_000_000
ORDERED, CLIENT = 2, 3
"""The sessions of a node and of a client."""


def command(text):
    words = text.encode().split(b" ")
    return encode_write(COMMANDS[words[0]], words, 0, "")


def transaction(*texts):
    return encode_request(LoggedTransaction("", [], [(0, text.encode().split()) for text in texts]))


def writes(session, first_seq, *texts):
    owner = int(session == ORDERED)
    return Submission(session, 0, first_seq, tuple(map(command, texts)), owner)


def log_of(*batches):
    """Returns three entries for level and sessions, then one for each batch, a second apart."""
    batches = [(OpenSession(1, 1),), (OpenSession(),), *batches]
    level = Entry(1, 1, 0, EntryKind.LEVEL, encode_level(LevelChange(level=6, date_ms=DATE_MS)))
    return level, *(
        Entry(index, 1, (index - 1) * 1000, EntryKind.DATA, encode_batch(tuple(batch)))
        for index, batch in enumerate(batches, 2)
    )


def store_log(disk, entries, voters=3):
    """Makes a directory that of node 1 of the cluster `old`."""
    members = tuple(Member(node, f"h{node}:2", f"h{node}:1") for node in range(1, voters + 1))
    size = 64 * 1024
    Store.initialize(
        disk, cluster_id="old", node=1, data_id="d", members=members, segment_size=size
    )
    store = Store.open(disk, segment_size=size)
    store.append(LogWrite(1, 1, None, entries))
    store.sync()
    store.close()
    return disk
