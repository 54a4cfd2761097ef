"""Delivers the stream entries that a consumer has missed, when it next asks for new ones.

No write undoes an `XREADGROUP`: its entries stay assigned to the consumer. So the proxy remembers
their ids, in memory and in the journal.
"""

from collections import OrderedDict
from collections.abc import Iterator
from typing import Any, NamedTuple

from quorate.client.core.engine.route import Profile
from quorate.client.core.errors import is_error
from quorate.client.core.outages import OutageWatch
from quorate.client.core.pipelines.replies import RawReply
from quorate.client.core.pipelines.requests import Words
from quorate.client.core.pipelines.sender import Sender
from quorate.protocol.replies import Shape, Shaped
from quorate.protocol.stream_ids import format_id, make_id, previous_id
from quorate.proxy.core.links.execution import Exchange
from quorate.proxy.core.links.shared import ProxyHost, user_of
from quorate.proxy.core.takes.deliveries import Deliveries
from quorate.proxy.core.takes.journal import Journal, Record
from quorate.proxy.core.takes.kinds import GROUP_READ, GroupRead
from quorate.wire.resp_reply import RespVersion, encode_reply

MAX_CONSUMERS = 10_000
"""Beyond this number, the oldest consumer's entries are left to `XAUTOCLAIM`."""


class GroupConsumer(NamedTuple):
    """A consumer of one stream."""

    user: bytes
    database: int
    stream: bytes
    group: bytes
    name: bytes

    @classmethod
    def of(cls, profile: Profile, stream: bytes, group: bytes, name: bytes) -> GroupConsumer:
        return cls(user_of(profile), profile.database, stream, group, name)


def _entries_by_stream(value: object) -> dict[bytes, list[Any]]:
    """Returns the entries in a reply to `XREADGROUP`, in either protocol."""
    return dict(value) if isinstance(value, list | dict) else {}


def _entries_received(
    profile: Profile, command: Words, value: object
) -> Iterator[tuple[GroupConsumer, list[Any]]]:
    """Yields the entries, or their ids, that a reply hands to a consumer."""
    if (read := GroupRead.of(command)) is not None:
        for stream, entries in _entries_by_stream(value).items():
            yield GroupConsumer.of(profile, stream, read.group, read.consumer), entries
    elif (name := command[0].upper()) in {b"XCLAIM", b"XAUTOCLAIM"} and isinstance(value, list):
        yield GroupConsumer.of(profile, *command[1:4]), value if name == b"XCLAIM" else value[1]


def _order(entry_id: bytes) -> bytes:
    return make_id(*map(int, entry_id.split(b"-")))


class StreamEntries:
    """The missed entries of all consumers."""

    def __init__(self, host: ProxyHost, outages: OutageWatch, journal: Journal | None) -> None:
        self.missed: OrderedDict[GroupConsumer, list[bytes]] = OrderedDict()
        """The ids that were assigned to a consumer but not delivered, in ascending order."""
        self._host = host
        self._outages = outages
        self._journal = journal
        self._entry_records: dict[GroupConsumer, Record] = {}

    def keep(self, profile: Profile, command: Words, value: object) -> None:
        """Keeps the new entries in a reply to `XREADGROUP` that has reached no client."""
        if (read := GroupRead.of(command)) is None:
            return
        for stream, entries in _entries_by_stream(value).items():
            if read.starts[stream] == b">":
                consumer = GroupConsumer.of(profile, stream, read.group, read.consumer)
                self._keep_entries(consumer, [entry[0] for entry in entries])
                self._save_entries(consumer)

    def redeliver(
        self, deliveries: Deliveries, sender: Sender, command: Words, protocol: RespVersion
    ) -> Exchange[bytes | None]:
        """Answers an `XREADGROUP` with the entries that its consumer has missed, if it has any."""
        if (read := GroupRead.of(command)) is None:
            return None
        for stream, start in read.starts.items():
            consumer = GroupConsumer.of(sender.profile, stream, read.group, read.consumer)
            while start == b">" and consumer in self.missed:
                entries = yield from self._read_again(sender, consumer, read)
                data = b""
                if entries:  # this reply is a take too, in case it is not delivered either
                    value: Any = [[stream, entries]]
                    shaped = Shaped(Shape.MAP, [stream, entries]) if protocol == 3 else value
                    data = encode_reply(shaped, protocol)
                    take = deliveries.new_take(command, sender.profile)
                    assert take is not None
                    take.note_reply(RawReply(value, data), self._host.now())
                self._save_entries(consumer)
                if data:
                    return data
        return None

    def note_replies(self, profile: Profile, run: list[Words], replies: list[RawReply]) -> None:
        """Forgets the missed entries that a consumer has found in its history, or has claimed."""
        for command, reply in zip(run, replies, strict=False):
            for consumer, entries in _entries_received(profile, command, reply.value):
                found = {each if isinstance(each, bytes) else each[0] for each in entries if each}
                ids = self.missed.pop(consumer, ())
                self._keep_entries(consumer, [each for each in ids if each not in found])
                if ids:
                    self._save_entries(consumer)

    def _read_again(
        self, sender: Sender, consumer: GroupConsumer, read: GroupRead
    ) -> Exchange[list[Any]]:
        """Removes missed ids. Returns those of their entries that the consumer still owns."""
        ids = self.missed.pop(consumer)
        count, stream = min(read.limit or len(ids), len(ids)), consumer.stream
        try:
            if read.needs_ack:
                after = format_id(previous_id(_order(ids[0])))
                group = [GROUP_READ, b"GROUP", consumer.group, consumer.name]
                command = [*group, b"COUNT", b"%d" % count, b"STREAMS", stream, after]
                (reply,) = yield from sender.write([command])
                found = _entries_by_stream(reply.value).get(stream, [])
            else:
                command = [b"XRANGE", stream, ids[0], ids[-1], b"COUNT", b"%d" % count]
                (reply,) = yield from sender.read([command])
                found = reply.value if isinstance(reply.value, list) else []
        except BaseException:
            self._keep_entries(consumer, ids)
            raise
        if is_error(reply.value) and not read.needs_ack:  # else they stay pending
            self._outages.note_lost_element(reply.value)
        if len(found) == count:
            last = _order(found[-1][0])
            self._keep_entries(consumer, [each for each in ids if _order(each) > last])
        missed = set(ids)
        return [entry for entry in found if entry[0] in missed and entry[1] is not None]

    def _keep_entries(self, consumer: GroupConsumer, ids: list[bytes]) -> None:
        if ids:
            self.missed[consumer] = sorted({*self.missed.pop(consumer, ()), *ids}, key=_order)
            if len(self.missed) > MAX_CONSUMERS:
                self._save_entries(self.missed.popitem(last=False)[0])

    def _save_entries(self, consumer: GroupConsumer) -> None:
        """Replaces the journal's record of a consumer's missed entries."""
        earlier = self._entry_records.pop(consumer, None)
        if (record := self._record_entries(consumer, self.missed.get(consumer, []))) is not None:
            self._entry_records[consumer] = record
        if earlier is not None:
            earlier.close()

    def _record_entries(self, consumer: GroupConsumer, ids: list[bytes]) -> Record | None:
        """Records ids as an `XREADGROUP` that has returned them."""
        if self._journal is None or not ids:
            return None
        user, database, stream, group, name = consumer
        command = [GROUP_READ, b"GROUP", group, name, b"STREAMS", stream, b">"]
        record = self._journal.new_record(command, user, database, 2)
        value: Any = [[stream, [[each] for each in ids]]]
        record.note_reply(RawReply(value, encode_reply(value, 2)), self._host.now())
        return record
