"""What an entry gives its node beside replies. From level 7 on, nodes must agree on that too."""

import hashlib

import msgspec

from quorate.kv.data.events.records import Attempted, Published
from quorate.kv.formats.section import KeyspaceHash
from quorate.raft.entry import EntryKind
from quorate.replica.digester import digest_in_steps


def take_outputs(state, entry):
    """Returns the entry's work, a hash of its messages and attempts, and its comparison digest."""
    events = [
        (event.channel, event.message, event.topics)
        if isinstance(event, Published)
        else (event.ticket, event.database, event.call, event.was_empty)
        for event in state.machine.take_events()
        if isinstance(event, Attempted) or (isinstance(event, Published) and event.topics)
    ]
    hashed = hashlib.sha256(msgspec.msgpack.encode(events)).digest()[:8] if events else b""
    contents = b""
    if entry.kind == EntryKind.COMPARISON:
        *_, contents = digest_in_steps(state.snapshot(), KeyspaceHash())
    return state.entry_steps, hashed, contents
