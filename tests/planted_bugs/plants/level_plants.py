"""Bugs planted in levels and in the expiry of keys."""

from itertools import count

from quorate.kv.data.database import Database
from quorate.kv.data.hashed_dict import HashedDict
from quorate.kv.machine import KeyValueMachine
from quorate.raft.clock import ClusterClock
from quorate.raft.entry import EntryKind
from quorate.replica.replicated_state import ReplicatedState


def keys_expire_by_own_clock(patches):
    set_date = KeyValueMachine.set_date

    def expire_too(self, date_ms):
        set_date(self, date_ms)
        self._keyspace.clock.now_ms = date_ms

    patches.setattr(KeyValueMachine, "set_date", expire_too)


def keys_are_ordered_by_hash(patches):
    """Python's `hash` of bytes differs from process to process."""
    processes = count()

    class ByHash(HashedDict):
        def __init__(self):
            super().__init__()
            self._process = next(processes)

        def items(self, start=0, end=2**32):
            found = ((hash((self._process, key)) % 2**32, key) for _, key, _ in super().items())
            for position, key in sorted(found):
                if start <= position < end:
                    yield position, key, self.get(key)

    patches.setattr("quorate.kv.data.database.HashedDict", ByHash)


def old_entries_get_new_rules(patches):
    """Each server applies all entries by the latest level that it knows itself."""

    def enter(self, index):
        self._machine.enter(index=index, date_ms=self.date_ms, level=self.latest_level)

    patches.setattr(ReplicatedState, "_enter", enter)


def times_to_live_start_anew_at_elections(patches):
    """As leases of etcd do."""
    lives_ms = {}
    set_value, apply = Database.set, ReplicatedState.apply

    def note_life(self, key, value, deadline_ms=None):
        set_value(self, key, value, deadline_ms)
        if deadline_ms is not None:
            lives_ms.setdefault(key, deadline_ms - self._clock.now_ms)

    def apply_and_renew(self, entry, reads=None):
        results = apply(self, entry, reads)
        if entry.kind is EntryKind.NO_OP and entry.term != self.renewed_in:
            database = self._machine._keyspace.databases[0]
            _, keys = database.scan(0, 10_000)
            for key in keys:
                if database.deadline(key) is not None:
                    database.set(key, database.get(key), self.date_ms + lives_ms[key])
        self.renewed_in = entry.term
        return results

    patches.setattr(ReplicatedState, "renewed_in", 0, raising=False)
    patches.setattr(Database, "set", note_life)
    patches.setattr(ReplicatedState, "apply", apply_and_renew)


def time_stands_still_in_elections(patches):
    patches.setattr(ClusterClock, "time_ms", lambda _self, _now, **_: 0)
    patches.setattr("quorate.raft.core.encode_date", lambda _date_ms: b"")
