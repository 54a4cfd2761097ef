"""The base class of all collection handles, with helpers that build their operations."""

from collections.abc import Mapping, Sequence
from typing import ClassVar, Final

import msgspec

from quorate.client.clerk.handles.modes import Mode
from quorate.client.core.clerk.arguments import encode
from quorate.client.core.clerk.operations import Operation
from quorate.client.core.clerk.replies import Convert, after_key, each, optional

type ByName[Value] = Mapping[str, Value] | Mapping[bytes, Value] | Mapping[bytes | str, Value]
"""A mapping with str or bytes keys. This is a union because type checkers do not accept a
`dict[str, ...]` as a `Mapping[bytes | str, ...]`.
"""


class Handle[ModeT: Mode]:
    """A reference to a collection in the cluster. The handle holds none of the data.

    A missing key counts as an empty collection.

    Attributes:
        key: the collection's key.
        mode: executes the operations.
    """

    _type_name: ClassVar[bytes]

    def __init__(self, key: bytes | str, mode: ModeT) -> None:
        self.key = encode("key", key)
        self.mode: Final = mode

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.key!r}>"

    def _command[Result](
        self,
        convert: Convert[Result],
        name: bytes,
        *arguments: bytes,
        others: Sequence[bytes | str] = (),
    ) -> Operation[Result]:
        """Returns `name key others... arguments...` as a read; `WriteMethod` makes it a write."""
        keys = (self.key, *[encode("key", other) for other in others])
        return Operation((name, *keys, *arguments), False, convert, keys, self._type_name)

    def _waiting[Result](
        self,
        convert: Convert[Result],
        name: bytes,
        *arguments: bytes,
        others: Sequence[bytes | str] = (),
    ) -> Operation[Result]:
        """Like `_command`, for a blocking command."""
        operation = self._command(convert, name, *arguments, others=others)
        return msgspec.structs.replace(operation, waits=True)

    def _pop_waiting[Result](
        self, convert_item: Convert[Result], name: bytes, timeout: bytes, end: bytes, count: bytes
    ) -> Operation[list[Result]]:
        """Builds a `BLMPOP` or `BZMPOP` operation."""
        convert = optional(after_key(each(convert_item)))
        words = (name, timeout, b"1", self.key, end, b"COUNT", count)
        return Operation(words, False, lambda reply: convert(reply) or [], (self.key,), waits=True)
