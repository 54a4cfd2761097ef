"""One stream: its producers, the consumers of its group, its followers, and trimming."""

from collections.abc import Callable
from functools import partial
from typing import Any

from quorate.kv.query import Query, read
from quorate.protocol.replies import Reply
from quorate.testing.simulator.checks.numbered_write import NumberedWrite
from quorate.testing.simulator.checks.stream_history import Entries, EntryId, StreamHistory
from quorate.testing.simulator.workloads.queues.calls import (
    PAUSE_US,
    RECONNECTS,
    DrawnCall,
    QueueRun,
    error_code,
)
from quorate.testing.simulator.workloads.scripted_client import Script
from quorate.wire.resp_client import ReplyParser
from quorate.wire.resp_reply import encode_reply

CREATE_GROUP = "XGROUP CREATE events group 0 MKSTREAM"

_FINISH = ("MULTI", "XACK events group {}", "SADD done {}", "EXEC")
_BLOCK_MS = (1, 30, 300)
_COUNTS = (1, 2, 10)
_IDLE_MS = (0, 100, 1_000)
_CLAIMS = 0.2
_ACKNOWLEDGEMENTS = 0.8
_TRIMS = (0.0, 0.1)
"""The share of trims among the writes; each run draws one."""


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
        """Returns the entries that a consumer has got."""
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
        """Reads all entries without a group, and goes on where the last connection has ended."""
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
        """Reads the final state, and judges all replies."""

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
