"""The handle that `Clerk.stream` returns, with the methods on a stream and its groups."""

from typing import NamedTuple

from quorate.client.clerk.handles.handle import ByName, Handle
from quorate.client.clerk.handles.methods import ReadMethod, WriteMethod
from quorate.client.clerk.handles.modes import Mode
from quorate.client.core.clerk.arguments import (
    encode,
    encode_all,
    encode_count,
    encode_milliseconds,
    encode_wait,
)
from quorate.client.core.clerk.operations import Operation
from quorate.client.core.clerk.replies import (
    Convert,
    UnexpectedReplyError,
    check_ok,
    each,
    integer,
    is_positive,
    pairs,
    string,
)
from quorate.wire.resp_client import ReceivedReply


class StreamItem(NamedTuple):
    """An entry of a stream. It has no fields if it was removed while it was pending."""

    id: bytes
    fields: dict[bytes, bytes]


class PendingItem(NamedTuple):
    """An entry that a consumer has read and not acknowledged; `idle` is in seconds."""

    id: bytes
    consumer: bytes
    idle: float
    deliveries: int


class ClaimedItems(NamedTuple):
    """The result of `claim`.

    Attributes:
        items: the entries that now belong to the consumer.
        following: the `start` for the next call; None after the last pending entry.
        removed: the ids of pending entries that are no longer in the stream.
    """

    items: list[StreamItem]
    following: bytes | None
    removed: list[bytes]


class StreamHandle[ModeT: Mode](Handle[ModeT]):
    """A stream of entries ordered by id. An id looks like `b"1700000000000-0"`."""

    _type_name = b"stream"

    @WriteMethod
    def add(
        self, fields: ByName[bytes | str], *, max_length: int | None = None
    ) -> Operation[bytes]:
        """Adds an entry; returns its id. With `max_length`, older entries are removed."""
        arguments = (
            [] if max_length is None else [b"MAXLEN", encode_count("max_length", max_length)]
        )
        arguments.append(b"*")
        for field, value in zip(encode_all("field", fields), fields.values(), strict=True):
            arguments += [field, encode("value", value)]
        return self._command(string, b"XADD", *arguments)

    @WriteMethod
    def remove(self, *ids: bytes | str) -> Operation[int]:
        """Removes entries; returns how many of them existed."""
        return self._command(integer, b"XDEL", *encode_all("id", ids))

    @WriteMethod
    def trim(self, max_length: int) -> Operation[int]:
        """Removes all but the newest `max_length` entries; returns the number removed."""
        return self._command(integer, b"XTRIM", b"MAXLEN", encode_count("max_length", max_length))

    @WriteMethod
    def trim_before(self, first: bytes | str) -> Operation[int]:
        """Removes the entries with ids below `first`; returns the number removed."""
        return self._command(integer, b"XTRIM", b"MINID", encode("first", first))

    @ReadMethod
    def length(self) -> Operation[int]:
        """Returns the number of entries."""
        return self._command(integer, b"XLEN")

    @ReadMethod
    def between(
        self,
        low: bytes | str = "-",
        high: bytes | str = "+",
        *,
        reverse: bool = False,
        limit: int | None = None,
    ) -> Operation[list[StreamItem]]:
        """Returns up to `limit` entries with `low <= id <= high`; by default all."""
        bounds = [encode("low", low), encode("high", high)][:: -1 if reverse else 1]
        name = b"XREVRANGE" if reverse else b"XRANGE"
        return self._command(_items, name, *bounds, *_count(limit))

    @ReadMethod
    def read(
        self, after: bytes | str, *, limit: int | None = None, wait: float = 0
    ) -> Operation[list[StreamItem]]:
        """Returns the entries after an id: `"0"` for all, `"$"` for those added from now on."""
        return self._reading([b"XREAD"], encode("after", after), limit, wait)

    # ------------------------------------------------------------------ consumer groups

    @WriteMethod
    def create_group(self, group: bytes | str, *, after: bytes | str = "0") -> Operation[None]:
        """Creates a consumer group that reads the entries after the id `after`.

        Raises `CommandError` if the group already exists.
        """
        return self._on_group(check_ok, b"CREATE", group, encode("after", after), b"MKSTREAM")

    @WriteMethod
    def remove_group(self, group: bytes | str) -> Operation[bool]:
        """Removes a group; returns whether it existed."""
        return self._on_group(is_positive, b"DESTROY", group)

    @WriteMethod
    def remove_consumer(self, group: bytes | str, consumer: bytes | str) -> Operation[int]:
        """Removes a consumer; returns how many entries it had pending.

        Those entries are no longer pending afterwards.
        """
        return self._on_group(integer, b"DELCONSUMER", group, encode("consumer", consumer))

    @WriteMethod
    def read_group(
        self,
        group: bytes | str,
        consumer: bytes | str,
        *,
        limit: int | None = None,
        wait: float = 0,
    ) -> Operation[list[StreamItem]]:
        """Returns entries that the group has not read. They are pending until `acknowledge`."""
        return self._reading(_read_group(group, consumer), b">", limit, wait)

    @WriteMethod
    def read_pending(
        self,
        group: bytes | str,
        consumer: bytes | str,
        *,
        after: bytes | str = "0",
        limit: int | None = None,
    ) -> Operation[list[StreamItem]]:
        """Returns the consumer's pending entries again, for use after the consumer restarts."""
        return self._reading(_read_group(group, consumer), encode("after", after), limit, 0)

    @WriteMethod
    def acknowledge(self, group: bytes | str, *ids: bytes | str) -> Operation[int]:
        """Marks entries as done; returns how many of them were pending.

        In a transaction, all must be pending, or the commit raises `NotPendingError`.
        """
        return self._command(integer, b"XACK", encode("group", group), *encode_all("id", ids))

    @WriteMethod
    def claim(
        self,
        group: bytes | str,
        consumer: bytes | str,
        *,
        idle: float,
        start: bytes | str = "0",
        limit: int = 100,
    ) -> Operation[ClaimedItems]:
        """Transfers to `consumer` the pending entries that have been idle for `idle` seconds."""
        names = encode("group", group), encode("consumer", consumer)
        arguments = encode_milliseconds("idle", idle), encode("start", start), *_count(limit)
        return self._command(_claimed, b"XAUTOCLAIM", *names, *arguments)

    @ReadMethod
    def pending(
        self, group: bytes | str, *, start: bytes | str = "-", limit: int = 100
    ) -> Operation[list[PendingItem]]:
        """Describes the group's pending entries, starting at the id `start`."""
        bounds = encode("start", start), b"+", encode_count("limit", limit)
        return self._command(each(_pending), b"XPENDING", encode("group", group), *bounds)

    def _on_group[Result](
        self, convert: Convert[Result], subcommand: bytes, group: bytes | str, *arguments: bytes
    ) -> Operation[Result]:
        words = (b"XGROUP", subcommand, self.key, encode("group", group), *arguments)
        return Operation(words, False, convert, (self.key,), self._type_name)

    def _reading(
        self, command: list[bytes], after: bytes, limit: int | None, wait: float
    ) -> Operation[list[StreamItem]]:
        wait_ms = encode_wait(wait, in_milliseconds=True)
        block = () if wait_ms is None else (b"BLOCK", wait_ms)
        words = (*command, *_count(limit), *block, b"STREAMS", self.key, after)
        return Operation(words, False, _read, (self.key,), self._type_name, waits=bool(block))


def _count(limit: int | None) -> tuple[bytes, ...]:
    if limit == 0:  # some commands would treat 0 as no limit
        raise ValueError("limit must be at least 1")
    return () if limit is None else (b"COUNT", encode_count("limit", limit))


def _read_group(group: bytes | str, consumer: bytes | str) -> list[bytes]:
    return [b"XREADGROUP", b"GROUP", encode("group", group), encode("consumer", consumer)]


def _item(reply: ReceivedReply) -> StreamItem:
    match reply:
        case [bytes(entry_id), fields]:
            return StreamItem(entry_id, {} if fields is None else dict(pairs(fields)))
    raise UnexpectedReplyError("expected an id and fields")


_items = each(_item)


def _read(reply: ReceivedReply) -> list[StreamItem]:
    match reply:
        case None:
            return []
        case [[_, items]]:
            return _items(items)
    raise UnexpectedReplyError("expected the entries of one stream")


def _claimed(reply: ReceivedReply) -> ClaimedItems:
    match reply:
        case [bytes(cursor), items, removed]:
            following = None if cursor == b"0-0" else cursor
            return ClaimedItems(_items(items), following, each(string)(removed))
    raise UnexpectedReplyError("expected a cursor, entries and ids")


def _pending(reply: ReceivedReply) -> PendingItem:
    match reply:
        case [bytes(entry_id), bytes(consumer), int(idle_ms), int(deliveries)]:
            return PendingItem(entry_id, consumer, idle_ms / 1000, deliveries)
    raise UnexpectedReplyError("expected a pending entry")
