"""Marks the requests of a tracker, so that the machine reports what they read and write.

The machine reports reads (`KeysTracked`) in one order with the changes. So a key is tracked from
the moment at which its reply is computed, wherever that happens: in a plain read, in a read that
runs with a write, or in a script or transaction of the log. No mark reaches the log or another
node.
"""

from quorate.kv.commands.keys import INTERNAL
from quorate.kv.reads import Query
from quorate.kv.table.definition import Command, Definition
from quorate.node.calls.requests import Read, Request, Write
from quorate.node.connections.tracker import Tracker


def marked(request: Request, command: Definition, tracker: Tracker) -> Request:
    """Returns the request with the id of its tracker, as far as the options need it."""
    reader = tracker.id if tracker.tracks_reads else 0
    if isinstance(request, Read) and reader:
        query: Query = request.query.copy()
        query.reader = reader
        return Read(query, request.to_reply, may_take_long=request.may_take_long)
    if not isinstance(request, Write):
        return request
    if isinstance(command, Command) and not command.is_scripting:
        reader = 0  # as in Redis, a write tracks nothing, even if it answers with a value
    writer = tracker.id if tracker.options.skips_own_writes else 0
    if not reader and not writer:
        return request
    arguments = [b"AUTHOR", b"%d" % reader, b"%d" % writer]
    write = Write(request.command, request.returned, request.cost_keys)
    write.author = Query(INTERNAL.commands[b"AUTHOR"], arguments)
    return write
