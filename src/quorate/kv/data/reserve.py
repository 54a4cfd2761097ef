"""The memory above `maxmemory` that a full cluster lends to the programs that empty it.

A worker adds data before it frees any: it registers, takes a lock, and records its job. A node
cannot tell every such write from a producer's. So the reserve keeps an account for each *kind* of
write (`table.full_cluster`), and no kind gets more than it leaves to the others. A producer that
passes for a worker then stops only itself.

All growth of a full cluster is some kind's debt, and each freed byte repays one. So the data never
exceeds its size at becoming full by more than the debts, however far the limit was lowered.

A *taken job* is recognized when a later write brings it back: a scheduler pushes a due job, a
worker records it or schedules its retry. Their commands may be a producer's, and they encode the
job anew with further fields. But its ids stay, and no new job has all of them.

Level 8 fixes the rules and numbers.
"""

import re
from hashlib import blake2b
from typing import Any, Final
from zlib import crc32

from quorate.kv.parts import sorted_in_parts
from quorate.protocol.replies import Shaped
from quorate.slices import pause_point

UNREFUSED: Final = -1
"""The kind of all writes that cannot be refused, although they may add some bytes: `EXPIRE`."""
RETURNED: Final = -3
"""The kind of all writes that bring back a taken job. It may use all that is free."""
LEAST_SHARE_BYTES: Final = 64 * 1024
"""Any kind may owe this much."""
MAX_KINDS: Final = 64
"""Further kinds share one account."""
MAX_PREFIXES: Final = 3
"""Further kinds with the same commands share one account."""
MAX_KEYS: Final = 64
"""An account remembers the last keys of its writes."""
POP_CREDIT_MS: Final = 15 * 60_000
"""Longer than the longest command, which may come between a pop and the record of its job."""
_OTHER_KINDS: Final = -2
_PREFIX_BITS: Final = 24
_LEAST_RESERVE_BYTES: Final = 8 * 1024 * 1024
_RECORD_BYTES: Final = 4 * 1024
"""What a worker may record about a job, beside two copies of it."""

SavedReserve = tuple[int, int, list[tuple[int, int, list[int]]], dict[int, bytes]]
"""The credit of pops and its deadline; each account's kind, debt and key hashes; the taken jobs."""

_ID: Final = re.compile(rb'"[0-9a-fA-F-]{16,36}"')
_LEAST_JOB_BYTES: Final = 16
_MAX_JOB_BYTES: Final = 1024 * 1024
MAX_SEARCHED: Final = 4096
"""Only this many values of a request or reply are searched for jobs."""
_FINGERPRINT_BYTES: Final = 8
_BUCKET_BYTES: Final = 256 * _FINGERPRINT_BYTES
_VALUE_STEPS: Final = 15
_ID_STEPS: Final = 8
_SEARCHED_PER_STEP: Final = 16


def reserve_bytes(max_memory: int) -> int:
    """Returns the size of the reserve above a limit."""
    return max(_LEAST_RESERVE_BYTES, max_memory // 4)


def record_bytes(length: int) -> int:
    """Returns how much a worker may write about a job of this length."""
    return 2 * length + _RECORD_BYTES


def kind_of_write(commands: bytes, prefix: bytes) -> int:
    """Returns the kind of the writes with these commands, and this prefix of their first key."""
    return crc32(commands) << _PREFIX_BITS | crc32(prefix) >> (32 - _PREFIX_BITS)


class _Account:
    def __init__(self, debt: int, key_hashes: list[int]) -> None:
        self.debt = debt
        self.key_hashes = key_hashes


class Reserve:
    """The debts of a full cluster; a part of the replicated state."""

    def __init__(self) -> None:
        self.taken = TakenJobs()
        self._accounts: dict[int, _Account] = {}
        self._pop_credit = 0
        self._pop_deadline_ms = 0

    def note_pop(self, length: int, *, max_memory: int, now_ms: int) -> None:
        """Grants room to record popped elements of this length, which now only a client has."""
        credit = self.pop_credit(now_ms) + record_bytes(length)
        self._pop_credit = min(credit, reserve_bytes(max_memory))
        self._pop_deadline_ms = now_ms + POP_CREDIT_MS

    def pop_credit(self, now_ms: int) -> int:
        """Returns how much the records of recently popped jobs may take."""
        return self._pop_credit if now_ms < self._pop_deadline_ms else 0

    def room_for(self, kind: int, *, most_debt: int, max_memory: int) -> int:
        """Returns how many bytes the next write of a kind may add."""
        account = self._accounts.get(self._account_of(kind))
        debt = 0 if account is None else account.debt
        # One long write gets more than half, and never all.
        fair = (self.free_bytes(max_memory) - debt) * 3 // 4
        return max(0, LEAST_SHARE_BYTES - debt, min(fair, most_debt - debt))

    def free_bytes(self, max_memory: int) -> int:
        """Returns what the debts leave of the reserve; it may be negative."""
        free = size = reserve_bytes(max_memory)
        for other, each in self._accounts.items():
            # Deadlines can double the size of short keys, and that must not stop the workers.
            free -= max(0, each.debt - max_memory - size) if other == UNREFUSED else each.debt
        return free

    def _account_of(self, kind: int) -> int:
        accounts, commands = self._accounts, kind >> _PREFIX_BITS
        if kind in accounts or kind in (UNREFUSED, RETURNED):
            return kind
        if sum(each >> _PREFIX_BITS == commands for each in accounts) >= MAX_PREFIXES:
            kind = commands << _PREFIX_BITS
        return kind if kind in accounts or len(accounts) < MAX_KINDS else _OTHER_KINDS

    def lend(self, size: int, kind: int, key_hashes: list[int]) -> None:
        """Adds the growth of a write to the debt of its kind."""
        account = self._accounts.setdefault(self._account_of(kind), _Account(0, []))
        account.debt += size
        older = [each for each in account.key_hashes if each not in key_hashes]
        account.key_hashes = (older + key_hashes)[-MAX_KEYS:]

    def repay(self, size: int, key_hashes: list[int], *, took_job: bool) -> None:
        """Lowers debts by the bytes that a write to these keys has freed.

        Kinds that have written to these keys come first, so that an acknowledgement repays the
        record of its job and not a producer. Then small debts come before large ones. But the room
        of a taken job goes to `RETURNED` before all others, since the job may need it again.
        """
        keys = set(key_hashes)
        order = [
            (took_job and kind != RETURNED, keys.isdisjoint(each.key_hashes), each.debt, kind)
            for kind, each in self._accounts.items()
        ]
        for _, _, debt, kind in sorted(order):
            if debt > size:
                self._accounts[kind].debt -= size
                return
            size -= debt
            del self._accounts[kind]

    def cancel_debts(self) -> None:
        """To be called when the data is within its limit again."""
        self._accounts.clear()

    def saved(self) -> SavedReserve | None:
        """Returns the state for a snapshot; None if it is that of a new reserve."""
        if not self._accounts and not self._pop_credit and not self.taken.buckets:
            return None
        accounts = [(kind, each.debt, each.key_hashes) for kind, each in self._accounts.items()]
        return self._pop_credit, self._pop_deadline_ms, accounts, dict(self.taken.buckets)

    def restore(self, saved: SavedReserve) -> None:
        self._pop_credit, self._pop_deadline_ms, accounts, self.taken.buckets = saved
        self._accounts = {kind: _Account(debt, hashes) for kind, debt, hashes in accounts}


class TakenJobs:
    """The fingerprints of the latest taken jobs, in 512 KiB; a part of the replicated state."""

    def __init__(self) -> None:
        self.buckets: dict[int, bytes] = {}
        """The fingerprints by their first byte, oldest first."""
        self._steps = 0

    def fingerprint(self, value: bytes, *, needs_id: bool = False) -> bytes:
        """Hashes the ids of a job, or all of it if it has none. Empty if the value is no job."""
        if not _LEAST_JOB_BYTES <= len(value) <= _MAX_JOB_BYTES:
            return b""
        pause_point()
        found: list[bytes] = _ID.findall(value)
        self._steps += _VALUE_STEPS + len(value) // _SEARCHED_PER_STEP + _ID_STEPS * len(found)
        if needs_id and not found:
            return b""
        ids = b"".join(sorted_in_parts([*dict.fromkeys(found)]))
        return blake2b(ids or value, digest_size=_FINGERPRINT_BYTES).digest()

    def take_steps(self) -> int:
        """Returns the work on fingerprints. Each write takes its own: no snapshot holds it."""
        steps, self._steps = self._steps, 0
        return steps

    def add(self, jobs: object, *, needs_id: bool) -> bool:
        """Remembers the jobs in a reply or a list of arguments. Returns whether there were any."""
        values: list[Any] = [jobs]
        has_added = False
        for value in values:  # it grows meanwhile
            if isinstance(value, Shaped):
                values.append(value.items)
            elif isinstance(value, (list, tuple)):
                room = max(0, MAX_SEARCHED - len(values))
                values.extend(value[:room])
            elif isinstance(value, (bytes, bytearray)) and len(value) <= _MAX_JOB_BYTES:
                job = self.fingerprint(bytes(value), needs_id=needs_id)
                if job:
                    self.buckets[job[0]] = (self.buckets.get(job[0], b"") + job)[-_BUCKET_BYTES:]
                    has_added = True
        return has_added

    def has(self, job: bytes) -> bool:
        return bool(job) and job in self.buckets.get(job[0], b"")

    def remove(self, job: bytes) -> None:
        self.buckets[job[0]] = self.buckets[job[0]].replace(job, b"", 1)
