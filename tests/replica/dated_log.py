"""A log of level 7 that a test writes entry by entry, with the state that it gives."""

from quorate.codec.batch import OpenSession, Submission, encode_batch
from quorate.kv.formats.entries import LoggedCommand, decode_reply, encode_request
from quorate.kv.reads import read
from quorate.raft.entry import Entry, EntryKind, encode_date
from quorate.replica.records import LevelChange
from quorate.replica.replicated_state import encode_level
from quorate.restore.replay import Replay

START_MS = 1_800_000_000_000
HOUR_MS = 3_600_000
YEAR_MS = 365 * 24 * HOUR_MS


def encoded(words):
    return [word if isinstance(word, bytes) else str(word).encode() for word in words]


class DatedLog:
    """`true_ms` is the right date; the clocks show `clock_error_ms` more."""

    def __init__(self, *, clock_error_ms=0, level=7):
        self.true_ms, self.clock_error_ms = START_MS, clock_error_ms
        self.entries, self.clock_offsets = [], []
        self.state = Replay().state
        self._time_ms, self._term, self._seq = 0, 1, 0
        self._append(EntryKind.LEVEL, encode_level(LevelChange(level, self.clock_ms)))
        self._append(EntryKind.DATA, encode_batch([OpenSession(0)]))

    @property
    def clock_ms(self):
        return self.true_ms + self.clock_error_ms

    def _append(self, kind, data=b""):
        entry = Entry(len(self.entries) + 1, self._term, self._time_ms, kind, data)
        self.entries.append(entry)
        self.clock_offsets.append({self._term: self.clock_ms - self._time_ms})
        return self.state.apply(entry)

    def wait(self, duration_ms):
        self.true_ms += duration_ms
        self._time_ms += duration_ms
        self._append(EntryKind.NO_OP)

    def outage(self, duration_ms):
        self.true_ms += duration_ms
        self._term += 1
        self._append(EntryKind.NO_OP, encode_date(self.clock_ms))

    def correct(self):
        self._append(EntryKind.DATE, encode_date(self.clock_ms))

    def submit(self, request):
        self._seq += 1
        submission = Submission(
            session=2, acked=self._seq - 1, first_seq=self._seq, commands=(encode_request(request),)
        )
        (result,) = self._append(EntryKind.DATA, encode_batch([submission]))
        return decode_reply(result.outcomes[0])

    def write(self, *words):
        return self.submit(LoggedCommand(0, "", encoded(words)))

    def read(self, *words):
        return self.state.query(read(*encoded(words)))
