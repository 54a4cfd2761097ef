"""Parses an `XREAD` or `XREADGROUP` call, and resolves its keys and ids in a database.

A node also uses this module when it blocks such a call.
"""

from typing import Final

from quorate.kv.commands.streams.arguments import (
    no_key_or_group,
    parse_id,
    stream_of,
)
from quorate.kv.data.database import Database
from quorate.kv.data.types.streams.stream import Stream
from quorate.kv.definitions.access import READ, UsedKeys
from quorate.kv.definitions.parsing import parse_timeout_ms, syntax_error
from quorate.kv.definitions.syntax import as_keyword, parse_integer
from quorate.kv.errors import RefusedError
from quorate.protocol.integers import fits_64_bits
from quorate.protocol.levels import Since
from quorate.protocol.stream_ids import MAX_ID, MIN_ID, previous_id
from quorate.slices import pause_point

NEW_ENTRIES: Final = MAX_ID
"""The id that `>` stands for."""
_MOST_OPTION_WORDS: Final = 16


class StreamRead:
    """A parsed call. Ids are parsed later, by `source`, because Redis checks each key first.

    Args:
        arguments: the arguments after the command's name.
        is_of_group: whether the command is `XREADGROUP`.
        date_ms: the current Unix time. Adding the timeout to it must not overflow.
        refuses_block: whether `BLOCK` is an error, as in scripts before level 8.

    Attributes:
        block_ms: the maximum time to wait (0 means forever); None without `BLOCK`.
        count: the maximum number of entries per key; 0 for no limit.
        needs_ack: whether entries become pending.
        ids: one unparsed id for each of the `keys`. They are the call's last arguments.

    Raises:
        RefusedError: the call is invalid.
    """

    def __init__(
        self,
        arguments: list[bytes],
        *,
        is_of_group: bool,
        date_ms: int = 0,
        refuses_block: bool = False,
    ) -> None:
        self.is_of_group = is_of_group
        self.block_ms: int | None = None
        self.count = 0
        self.group = b""
        self.consumer = b""
        self.needs_ack = True
        self._has_group = False
        position = self._parse_options(arguments, date_ms, refuses_block=refuses_block)
        words = len(arguments) - position - 1
        streams = words // 2
        if words % 2:
            raise RefusedError(
                f"Unbalanced '{self._name}' list of streams: for each stream key an ID or "
                f"'{'>' if is_of_group else '$'}' must be specified."
            )
        if is_of_group and not self._has_group:
            raise RefusedError("Missing GROUP option for XREADGROUP")
        self.keys = arguments[position + 1 : -streams]
        self.ids = arguments[-streams:]

    @property
    def _name(self) -> str:
        return "xreadgroup" if self.is_of_group else "xread"

    def _parse_options(self, arguments: list[bytes], date_ms: int, *, refuses_block: bool) -> int:
        """Returns the position of `STREAMS`."""
        position = 0
        while True:
            option = as_keyword(arguments[position]) if position < len(arguments) else b""
            following = len(arguments) - position - 1
            if option == b"STREAMS" and following:
                return position
            if option == b"COUNT" and following:
                self.count = max(0, parse_integer(arguments[position + 1]))
                position += 2
            elif option == b"BLOCK" and following:
                self._parse_block(arguments[position + 1], date_ms, refuses_block=refuses_block)
                position += 2
            elif option == b"GROUP" and following > 1:
                self._require_group(option)
                self.group, self.consumer = arguments[position + 1], arguments[position + 2]
                self._has_group = True
                position += 3
            elif option == b"NOACK":
                self._require_group(option)
                self.needs_ack = False
                position += 1
            else:
                raise syntax_error()
            if position > _MOST_OPTION_WORDS:  # options may repeat
                pause_point()

    def _parse_block(self, argument: bytes, date_ms: int, *, refuses_block: bool) -> None:
        if refuses_block:
            raise RefusedError(
                f"{self._name} command is not allowed with BLOCK option from scripts"
            )
        self.block_ms = timeout_ms = parse_timeout_ms(argument)
        if not fits_64_bits(date_ms + timeout_ms):
            raise RefusedError("timeout is out of range")

    def _require_group(self, option: bytes) -> None:
        if not self.is_of_group:
            raise RefusedError(
                f"The {option.decode()} option is only supported by XREADGROUP. "
                "You called XREAD instead."
            )

    def source(self, database: Database, position: int, level: int) -> tuple[Stream | None, bytes]:
        """Returns the stream of one of the keys, and the id after which it is read.

        Raises:
            RefusedError: the key has another type or lacks the group, or the id is wrong.
        """
        key, argument = self.keys[position], self.ids[position]
        stream = stream_of(database, key)
        if self.is_of_group and (stream is None or not stream.has_group(self.group)):
            raise no_key_or_group(key, self.group, " in XREADGROUP with GROUP option")
        if argument == b"$" or means_last_entry(argument, level):
            if self.is_of_group:
                sign = argument.decode()
                raise RefusedError(
                    f"The {sign} ID is meaningless in the context of XREADGROUP: you want to read "
                    "the history of this consumer by specifying a proper ID, or use the > ID to "
                    f"get new messages. The {sign} ID would just return an empty result set."
                )
            if argument == b"+" and stream is not None and stream.length:
                return stream, previous_id(stream.top_id)
            return stream, MIN_ID if stream is None else stream.last_id
        if argument != b">":
            return stream, parse_id(argument)
        if not self.is_of_group:
            raise RefusedError(
                "The > ID can be specified only when calling XREADGROUP using the GROUP <group> "
                "<consumer> option."
            )
        return stream, NEW_ENTRIES


def means_last_entry(argument: bytes, level: int) -> bool:
    return argument == b"+" and level >= Since.REDIS_7_4


def keys_of_read(arguments: list[bytes]) -> UsedKeys:
    """Returns a call's keys. As in Redis, even `XREADGROUP` requires only read permission."""
    try:
        keys = StreamRead(arguments[1:], is_of_group=as_keyword(arguments[0]) == b"XREADGROUP").keys
    except RefusedError:  # Redis checks permissions first, on the keys that it guesses
        words = [word[:8].upper() for word in arguments[:_MOST_OPTION_WORDS]]
        first = words.index(b"STREAMS") + 1 if b"STREAMS" in words else len(arguments)
        keys = arguments[first : (first + len(arguments)) // 2]
    return [(key, READ) for key in keys]
