"""The two writes by which nodes serve blocked clients, as the log holds them; from level 7 on."""

from typing import Annotated, Final, final

import msgspec

from quorate.kv.table.demand import Side

MAX_PUT_BACK_ELEMENTS: Final = 1_000
"""One `PutBack` has no more, so that it needs no pause and stays below any ceiling on work."""


@final
class Attempt(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=30):
    """A blocking command, executed without waiting and reported to every node as `Attempted`.

    Attributes:
        turn: names the node that made the attempt. It has no effect on the data.
        database: its number.
        user: the id of the sender.
        arguments: name of the command in capitals, and arguments.
        deadline_ms: it is refused in an entry with a later stored date; 0 for no limit.
    """

    turn: int
    database: Annotated[int, msgspec.Meta(ge=0)]
    user: str
    arguments: list[bytes]
    deadline_ms: int = 0


class PutBack(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=31):
    """Returns popped elements to their key. It needs no permission, and ignores `maxmemory`.

    Attributes:
        database: its number.
        key: the list or sorted set.
        side: where they were taken.
        elements: in the order in which they are pushed.
        scores: for a sorted set, the score of each element.
    """

    database: Annotated[int, msgspec.Meta(ge=0)]
    key: bytes
    side: Side
    elements: Annotated[list[bytes], msgspec.Meta(min_length=1, max_length=MAX_PUT_BACK_ELEMENTS)]
    scores: list[float]


BlockingWrite = Attempt | PutBack
