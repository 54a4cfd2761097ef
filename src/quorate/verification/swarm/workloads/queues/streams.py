"""Tests one stream with producers, a consumer group, `XREAD` readers and trimming.

No entry may be missed or handled twice. Entries that a trim covers may be absent from the moment
when the trim is sent.
"""

from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

from quorate.kv.reads import Query, read
from quorate.protocol.replies import Reply
from quorate.simulator.checks.history import NEVER, NumberedWrite, find_overtaken
from quorate.simulator.violations import HistoryError
from quorate.verification.swarm.workloads.base import Script
from quorate.verification.swarm.workloads.queues.base import (
    PAUSE_US,
    RECONNECTS,
    DrawnCall,
    QueueRun,
    error_code,
)
from quorate.wire.resp_client import ReplyParser
from quorate.wire.resp_reply import encode_reply

EntryId = tuple[int, int]
Entries = dict[EntryId, int]
"""The numbers of entries by their ids, in the order of a reply."""


# ---------------------------------------------------------------------- the check


class _StreamRead(NamedTuple):
    """A reply that must contain all entries between two ids, except those already trimmed."""

    after: EntryId
    entries: Entries
    begun: int
    ended: int
    kept_from: EntryId


class StreamHistory:
    """All calls on the stream."""

    def __init__(self) -> None:
        self.additions: dict[int, NumberedWrite] = {}
        """The `XADD` calls, by entry number."""
        self.ids: dict[int, EntryId] = {}
        """The id of each entry that a reply has shown, by number."""
        self.kept_from: EntryId = (0, 0)
        """No trim has covered an entry with this id or a higher one."""
        self.exact_consumers: set[str] = set()
        """The consumers that have got a reply to each of their reads."""
        self._ranges: list[_StreamRead] = []
        self._consumers: dict[EntryId, str] = {}
        self._acknowledged: set[EntryId] = set()

    def note_entries(self, entries: Entries, now: int) -> None:
        """Notes the entries of any reply."""
        if [*entries] != sorted(entries):
            raise HistoryError(f"the ids of a reply do not grow: {[*entries]}")
        for entry_id, number in entries.items():
            if self.ids.setdefault(number, entry_id) != entry_id:
                raise HistoryError(f"entry {number} has the ids {self.ids[number]} and {entry_id}")
            self.additions[number].ended = min(self.additions[number].ended, now)

    def note_range(self, after: EntryId, entries: Entries, begun: int, now: int) -> None:
        """Records a read of the entries after an id. An empty reply claims that there are none."""
        self.note_entries(entries, now)
        if entries and min(entries) <= after:
            raise HistoryError(f"a read behind {after} has returned {min(entries)}")
        self._ranges.append(_StreamRead(after, entries, begun, now, self.kept_from))

    def note_delivery(self, consumer: str, entries: Entries, now: int) -> None:
        """Notes the reply to a consumer that has asked for new entries."""
        self.note_entries(entries, now)
        for entry_id in entries:
            if entry_id in self._consumers:
                first = self._consumers[entry_id]
                raise HistoryError(f"entry {entry_id} was new to {first}, and then to {consumer}")
            self._consumers[entry_id] = consumer

    def note_acknowledgement(self, entry_id: EntryId) -> None:
        """Notes that `XACK` has answered 1."""
        if entry_id in self._acknowledged:
            raise HistoryError(f"entry {entry_id} was acknowledged twice")
        self._acknowledged.add(entry_id)

    def check(
        self, entries: Entries, *, unread: Entries, pending: dict[EntryId, str], done: set[EntryId]
    ) -> None:
        """Compares all replies with the final state, or raises `HistoryError`.

        Args:
            entries: the whole stream.
            unread: the entries that the group has not reached.
            pending: the consumers of the pending entries.
            done: the ids that transactions have stored together with their `XACK`.
        """
        self.note_range((0, 0), entries, NEVER, NEVER)
        self._ranges.append(
            _StreamRead(max(entries, default=(0, 0)), {}, NEVER, NEVER, self.kept_from)
        )
        self._check_additions()
        for each in self._ranges:
            self._check_range(each)
        for entry_id in entries:
            places = [entry_id in unread, entry_id in pending, entry_id in done]
            if sum(places) != 1 or (entry_id in unread and entry_id in self._consumers):
                raise HistoryError(f"entry {entry_id} is unread, pending, done: {places}")
        for entry_id, consumer in pending.items():
            if consumer in self.exact_consumers and self._consumers.get(entry_id) != consumer:
                raise HistoryError(f"entry {entry_id} is pending for {consumer}, and never arrived")
        if undone := self._acknowledged - done:
            raise HistoryError(f"a part of a transaction took effect: XACK of {sorted(undone)}")

    def _check_additions(self) -> None:
        for entry_id, times in Counter(self.ids.values()).items():
            if times > 1:
                raise HistoryError(f"{times} entries have the id {entry_id}")
        additions = [
            self.additions[number] for number in sorted(self.ids, key=self.ids.__getitem__)
        ]
        if refused := [each.number for each in additions if each.is_refused]:
            raise HistoryError(f"entries {refused} were refused, and are in the stream")
        if pair := find_overtaken(additions):
            raise HistoryError(f"entry {pair[1].number} has a lower id than {pair[0].number}")

    def _check_range(self, read: _StreamRead) -> None:
        last = max(read.entries, default=None)
        for number, entry_id in self.ids.items():
            is_due = self.additions[number].ended <= read.begun if last is None else entry_id < last
            is_wanted = read.after < entry_id and read.kept_from <= entry_id
            if is_due and is_wanted and entry_id not in read.entries:
                raise HistoryError(f"the read that ended at {read.ended} us has missed {entry_id}")


# ---------------------------------------------------------------------- the clients

CREATE_GROUP = "XGROUP CREATE events group 0 MKSTREAM"

_FINISH = ("MULTI", "XACK events group {}", "SADD done {}", "EXEC")
_BLOCK_MS = (1, 30, 300)
_COUNTS = (1, 2, 10)
_IDLE_MS = (0, 100, 1_000)
_CLAIMS = 0.2
_ACKNOWLEDGEMENTS = 0.8
_TRIMS = (0.0, 0.1)
"""The fraction of writes that are trims. Each run picks one of these."""


class Streams:
    """The calls on the stream of one run."""

    def __init__(self, run: QueueRun) -> None:
        self.history = StreamHistory()
        self._run = run
        self._trims = run.rng.choice(_TRIMS)
        self._followed: EntryId = (0, 0)

    def draw_write(self) -> DrawnCall:
        """Returns an `XADD`, or a trim of some of the older half of the entries."""
        rng, history = self._run.rng, self.history
        if history.ids and rng.random() < self._trims:
            first = sorted(history.ids.values())[rng.randint(0, len(history.ids) // 2)]
            history.kept_from = max(history.kept_from, first)
            return DrawnCall(f"XTRIM events MINID {_text(first)}", self._end_trim)
        addition = self._run.begin_write()
        history.additions[addition.number] = addition
        return DrawnCall(f"XADD events * n {addition.number}", partial(self._end_add, addition))

    def _end_trim(self, reply: Any) -> None:  # noqa: ANN401 - a reply
        if not self._run.has_failed(reply):
            self._run.counts["entries trimmed"] += reply

    def _end_add(self, addition: NumberedWrite, reply: Any) -> None:  # noqa: ANN401 - a reply
        self._run.end_write(addition, reply)
        if not error_code(reply):
            self.history.note_entries({_entry_id(reply): addition.number}, self._run.now)

    def has_group(self, reply: object) -> bool:
        """Whether the reply to `CREATE_GROUP` shows that the group exists."""
        return error_code(reply) == "BUSYGROUP" or not self._run.has_failed(reply)

    def draw_group_read(self, consumer: str) -> str:
        return f"XREADGROUP GROUP group {consumer} {self._draw_options()} STREAMS events >"

    def end_group_read(self, consumer: str, reply: Any) -> Entries:  # noqa: ANN401 - a reply
        """Records and returns the entries that a consumer received."""
        entries = {} if reply is None or self._run.has_failed(reply) else _entries(reply[0][1])
        self.history.note_delivery(consumer, entries, self._run.now)
        self._run.counts["entries delivered"] += len(entries)
        return entries

    def _draw_options(self) -> str:
        return f"COUNT {self._run.rng.choice(_COUNTS)} BLOCK {self._run.rng.choice(_BLOCK_MS)}"

    def consume(self, consumer: str, _address: str) -> Script:
        """Reads or claims entries, and acknowledges most of them, each in a transaction."""
        run, rng = self._run, self._run.rng
        if not self.has_group((yield [CREATE_GROUP])[0]):
            return
        while rng.random() > RECONNECTS:
            reply: Any
            if rng.random() < _CLAIMS:
                (reply,) = yield [f"XAUTOCLAIM events group {consumer} {rng.choice(_IDLE_MS)} 0"]
                entries = {} if run.has_failed(reply) else _entries(reply[1])
                self.history.note_entries(entries, run.now)
                run.counts["entries claimed"] += len(entries)
            else:
                (reply,) = yield [self.draw_group_read(consumer)]
                entries = self.end_group_read(consumer, reply)
            if entries and rng.random() < _ACKNOWLEDGEMENTS:
                yield from self._acknowledge([*entries])
            yield 2 * PAUSE_US

    def _acknowledge(self, ids: list[EntryId]) -> Script:
        replies = yield [line.format(_text(each)) for each in ids for line in _FINISH]
        for entry_id, reply in zip(ids, replies[3::4], strict=True):
            if isinstance(reply, list) and reply[0] == 1:
                self.history.note_acknowledgement(entry_id)
                self._run.counts["entries acknowledged"] += 1

    def follow(self, _address: str) -> Script:
        """Reads all entries without a group, resuming where the previous connection stopped."""
        run = self._run
        while run.rng.random() > RECONNECTS:
            after, begun = self._followed, run.now
            reply: Any = (yield [f"XREAD {self._draw_options()} STREAMS events {_text(after)}"])[0]
            if not run.has_failed(reply):
                entries = {} if reply is None else _entries(reply[0][1])
                self.history.note_range(after, entries, begun, run.now)
                self._followed = max(entries, default=after)
                run.counts["entries followed"] += len(entries)
            yield PAUSE_US

    def check(self, query: Callable[[Query], Reply]) -> None:
        """Checks all replies against the final state."""

        def ask(line: str) -> Any:  # noqa: ANN401 - a reply
            reply = query(read(*line.encode().split()))
            return ReplyParser().receive(encode_reply(reply, 2))[0]

        unread = entries = _entries(ask("XRANGE events - +"))
        pending = {}
        if ask("EXISTS events") and (groups := ask("XINFO GROUPS events")):
            last = _entry_id(groups[0][groups[0].index(b"last-delivered-id") + 1])
            unread = {each: number for each, number in entries.items() if each > last}
            rows = ask(f"XPENDING events group - + {len(self.history.additions)}")
            pending = {_entry_id(row[0]): row[1].decode() for row in rows}
        done = {_entry_id(each) for each in ask("SMEMBERS done")}
        self.history.check(entries, unread=unread, pending=pending, done=done)


def _entry_id(text: bytes) -> EntryId:
    milliseconds, sequence = text.split(b"-")
    return int(milliseconds), int(sequence)


def _text(entry_id: EntryId) -> str:
    return f"{entry_id[0]}-{entry_id[1]}"


def _entries(reply: list[Any]) -> Entries:
    entries = {_entry_id(entry_id): int(fields[1]) for entry_id, fields in reply}
    assert len(entries) == len(reply), f"an id is repeated in {reply}"
    return entries
