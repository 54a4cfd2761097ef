"""A call of `XREAD` or `XREADGROUP`: its arguments, and what it would find in a database.

A node that lets such a call wait uses this too.
"""

from typing import Final

from quorate.kv.commands.streams.arguments import (
    no_key_or_group,
    parse_id,
    stream_of,
)
from quorate.kv.data.database import Database
from quorate.kv.data.types.streams.stream import Stream
from quorate.kv.errors import CommandError
from quorate.kv.table.access import READ, UsedKeys
from quorate.kv.table.parsing import parse_timeout_ms, syntax_error
from quorate.kv.table.syntax import parse_integer
from quorate.protocol.integers import MAX_INTEGER
from quorate.protocol.stream_ids import MAX_ID, MIN_ID
from quorate.slices import pause_point

NEW_ENTRIES: Final = MAX_ID
"""The id that `>` stands for."""
_OPTION_LENGTHS: Final = {b"BLOCK": 2, b"COUNT": 2, b"GROUP": 3, b"NOACK": 1}
_MOST_OPTION_WORDS: Final = 16


class StreamRead:
    """A parsed call. Its ids are parsed by `source`, because Redis looks at each key first.

    Args:
        arguments: what follows the name of the command.
        is_of_group: whether that is `XREADGROUP`.
        date_ms: the present Unix time, to which a timeout must be addable.
        is_scripted: whether a script makes the call.

    Attributes:
        block_ms: how long it may wait, with 0 for ever; None without `BLOCK`.
        count: the most entries for each key; 0 for no limit.
        needs_ack: whether entries become pending.
        ids: one for each of the `keys`, as they were sent. They are the last arguments.

    Raises:
        CommandError: the call is wrong.
    """

    def __init__(
        self,
        arguments: list[bytes],
        *,
        is_of_group: bool,
        date_ms: int = 0,
        is_scripted: bool = False,
    ) -> None:
        self.is_of_group = is_of_group
        self.block_ms: int | None = None
        self.count = 0
        self.group = b""
        self.consumer = b""
        self.needs_ack = True
        self._has_group = False
        position = 0
        while True:
            option = arguments[position].upper() if position < len(arguments) else b""
            if option == b"STREAMS" and position + 1 < len(arguments):
                break
            end = position + _OPTION_LENGTHS.get(option, 0)
            if not position < end <= len(arguments):
                raise syntax_error()
            if option == b"BLOCK" and is_scripted:
                raise CommandError(
                    f"{self._name} command is not allowed with BLOCK option from scripts"
                )
            self._parse_option(option, arguments[position + 1 : end], date_ms)
            position = end
            if position > _MOST_OPTION_WORDS:  # options may repeat
                pause_point()
        words = len(arguments) - position - 1
        streams = words // 2
        if words % 2:
            raise CommandError(
                f"Unbalanced '{self._name}' list of streams: for each stream key an ID or "
                f"'{'>' if is_of_group else '$'}' must be specified."
            )
        if is_of_group and not self._has_group:
            raise CommandError("Missing GROUP option for XREADGROUP")
        self.keys = arguments[position + 1 : -streams]
        self.ids = arguments[-streams:]

    @property
    def _name(self) -> str:
        return "xreadgroup" if self.is_of_group else "xread"

    def _parse_option(self, option: bytes, values: list[bytes], date_ms: int) -> None:
        if option == b"COUNT":
            self.count = max(0, parse_integer(values[0]))
        elif option == b"BLOCK":
            self.block_ms = _parse_timeout(values[0], date_ms)
        elif not self.is_of_group:
            raise CommandError(
                f"The {option.decode()} option is only supported by XREADGROUP. "
                "You called XREAD instead."
            )
        elif option == b"GROUP":
            self.group, self.consumer, self._has_group = values[0], values[1], True
        else:
            self.needs_ack = False

    def source(self, database: Database, position: int) -> tuple[Stream | None, bytes]:
        """Returns the stream of one of the keys, and the id after which it is read.

        Raises:
            CommandError: the key has another type or lacks the group, or the id is wrong.
        """
        key, argument = self.keys[position], self.ids[position]
        stream = stream_of(database, key)
        if self.is_of_group and (stream is None or not stream.has_group(self.group)):
            raise no_key_or_group(key, self.group, " in XREADGROUP with GROUP option")
        if argument == b"$":
            if self.is_of_group:
                raise CommandError(
                    "The $ ID is meaningless in the context of XREADGROUP: you want to read the "
                    "history of this consumer by specifying a proper ID, or use the > ID to get "
                    "new messages. The $ ID would just return an empty result set."
                )
            return stream, MIN_ID if stream is None else stream.last_id
        if argument != b">":
            return stream, parse_id(argument)
        if not self.is_of_group:
            raise CommandError(
                "The > ID can be specified only when calling XREADGROUP using the GROUP <group> "
                "<consumer> option."
            )
        return stream, NEW_ENTRIES


def _parse_timeout(argument: bytes, date_ms: int) -> int:
    timeout_ms = parse_timeout_ms(argument)
    if timeout_ms > MAX_INTEGER - date_ms:
        raise CommandError("timeout is out of range")
    return timeout_ms


def keys_of_read(arguments: list[bytes]) -> UsedKeys:
    """Returns the keys of a call. As in Redis, reading is enough for `XREADGROUP` too."""
    try:
        keys = StreamRead(arguments[1:], is_of_group=arguments[0].upper() == b"XREADGROUP").keys
    except CommandError:  # Redis checks permissions first, on the keys that it guesses
        words = [word[:8].upper() for word in arguments[:_MOST_OPTION_WORDS]]
        first = words.index(b"STREAMS") + 1 if b"STREAMS" in words else len(arguments)
        keys = arguments[first : (first + len(arguments)) // 2]
    return [(key, READ) for key in keys]
