"""What the machine does for blocked clients: it reports attempts, and puts elements back."""

import math
from typing import Final

from quorate.kv.catalogue import COMMANDS
from quorate.kv.data.events.notifier import EventClass
from quorate.kv.data.types.list_value import List
from quorate.kv.data.types.sorted_value import SortedSet
from quorate.kv.errors import RefusedError
from quorate.kv.formats.blocking_writes import PutBack
from quorate.kv.formats.entries import MALFORMED_REPLY, OK_REPLY
from quorate.kv.formats.reply_encoding import encode_reply
from quorate.kv.table.context import Context
from quorate.kv.table.demand import Probe, Side
from quorate.protocol.replies import NULL_ARRAY, ErrorReply

_NIL: Final = encode_reply(None)
_NIL_ARRAY: Final = encode_reply(NULL_ARRAY)
TOO_LATE: Final = ErrorReply(
    "NOTEXECUTED", "it did not reach a log in time, and will never be executed"
)
"""The reply to an `Attempt` after its deadline."""
_ELEMENT_STEPS: Final = 20


def is_nil(reply: bytes) -> bool:
    """Whether the encoded reply to an attempt says that it found nothing."""
    return reply in (_NIL, _NIL_ARRAY)


def sources_of(call: list[bytes]) -> tuple[Probe, ...]:
    """Returns what an attempt competes for; nothing if its call is wrong or never waits."""
    command = COMMANDS.get(call[0]) if call else None
    if command is None or command.waits_for is None:
        return ()
    try:
        command.syntax.check_length(call)
        demand = command.waits_for(call)
    except RefusedError:
        return ()
    return () if demand is None else demand.sources


def put_back(context: Context, write: PutBack) -> bytes:
    """Executes the write in `context.database`, and returns its encoded reply.

    Raises:
        RefusedError: the key has another type by now.
    """
    scored = len(write.elements) if write.side is Side.BY_SCORE else 0
    if len(write.scores) != scored or any(map(math.isnan, write.scores)):
        return MALFORMED_REPLY
    if write.side is Side.BY_SCORE:
        _add_members(context, write)
    else:
        _push_elements(context, write)
    context.steps += _ELEMENT_STEPS * len(write.elements)
    return OK_REPLY


def _push_elements(context: Context, write: PutBack) -> None:
    elements, is_left = context.collection(write.key, List), write.side is Side.LEFT
    context.database.prepare_change(write.key, elements)
    elements.push(write.elements, is_left=is_left)
    context.database.update(write.key, elements)
    context.notify(EventClass.LIST, b"lpush" if is_left else b"rpush", write.key)


def _add_members(context: Context, write: PutBack) -> None:
    """A member that was added again meanwhile keeps its newer score."""
    members = context.collection(write.key, SortedSet)
    scores = dict(zip(write.elements, write.scores, strict=True))
    missing = [member for member in scores if members.get(member) is None]
    if missing:
        context.database.prepare_change(write.key, members)
        for member in missing:
            members.set(member, scores[member])
        context.database.update(write.key, members)
        context.notify(EventClass.SORTED_SET, b"zadd", write.key)
