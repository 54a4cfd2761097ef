"""The reserve: memory above `maxmemory` that lets workers drain the queues of a full cluster.

A worker adds data before it frees any: it registers, takes a lock, and records its job. A node
cannot always distinguish such writes from a producer's. The reserve therefore keeps an account for
each *kind* of write (`definitions.full_cluster`), and no kind gets more than it leaves for the
others. A producer that is mistaken for a worker then blocks only itself.

Each byte written to a full cluster is charged to the account for that kind of write, as *debt*.
Each byte freed is credited to an account. The data therefore never exceeds the size at which it
became full by more than the total debt, however far the limit was lowered.

A second, higher limit could not replace the debts. The first producer that is mistaken for a worker
would fill the cluster to that limit, and lowering `maxmemory` would leave the data above it.

The reserve also remembers *taken jobs*, to recognize a later write that puts one back: a scheduler
pushes a due job, or a worker records the job or schedules its retry. Such writes may use the same
commands as a producer, and they re-encode the job with extra fields. But the job's ids stay the
same, and no new job contains all of them.

Feeds and rollbacks have their own limits, so neither uses up the reserve.

These rules and numbers are fixed by level 8.
"""

import re
from hashlib import blake2b
from typing import Any, Final
from zlib import crc32

from quorate.kv.parts import sorted_in_parts
from quorate.protocol.levels import Since
from quorate.protocol.replies import Shaped
from quorate.slices import pause_point

UNREFUSED: Final = -1
"""The kind for writes such as `EXPIRE`, which cannot be rejected but may add a few bytes."""
RETURNED: Final = -3
"""The kind for writes that put back a taken job. They may use all of the free reserve."""
UNPACKING: Final = -4
"""The kind for the growth of collections that writes unpack (since level 9)."""
LEAST_SHARE_BYTES: Final = 64 * 1024
"""Every kind is allowed at least this much debt."""
MAX_KINDS: Final = 64
"""Kinds beyond this number share one account."""
MAX_PREFIXES: Final = 3
"""Kinds with the same commands share one account beyond this number of key prefixes."""
MAX_KEYS: Final = 64
"""The number of recently written keys that an account remembers."""
POP_CREDIT_MS: Final = 15 * 60_000
"""How long a pop's credit lasts.

It outlasts the longest command, which may run between a pop and the write that records the job.
"""
_OTHER_KINDS: Final = -2
_PREFIX_BITS: Final = 24
_LEAST_RESERVE_BYTES: Final = 8 * 1024 * 1024
_UNLIMITED_CHANGE_BYTES: Final = 512 * 1024 * 1024
"""Without `maxmemory`, a script or transaction may take this much beyond a copy of the data."""
MAX_JOURNAL_BYTES: Final = 2 * 1024 * 1024 * 1024
"""Since level 9, a script or transaction may take this much beyond the data of a full cluster."""
_RECORD_BYTES: Final = 4 * 1024
"""The bytes that a worker may record about a job, in addition to two copies of the job."""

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


def recording_limit(max_memory: int, *, data_bytes: int, level: int) -> int:
    """Returns the limit on data plus journal for a recording that starts with `data_bytes`.

    Twice the data is enough for any removal: the journal keeps each original once, and a record is
    smaller than a key. `MAX_JOURNAL_BYTES` lowers the limit only for gigabytes of data, and still
    holds the records of millions of removals.
    """
    twice = max(data_bytes, max_memory) << 1  # compiled multiplication is slow from 2**30 up
    if not max_memory:
        return twice + _UNLIMITED_CHANGE_BYTES
    reserve = reserve_bytes(max_memory)
    if level < Since.LARGE_NODES:
        return twice + reserve
    fullest = max(data_bytes, max_memory + max_memory // 8 + reserve)  # with the margin
    return min(twice + reserve, fullest + MAX_JOURNAL_BYTES)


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
    """The reserve's accounts. They are part of the replicated state."""

    def __init__(self) -> None:
        self.taken = TakenJobs()
        self._accounts: dict[int, _Account] = {}
        self._pop_credit = 0
        self._pop_deadline_ms = 0

    def note_pop(self, length: int, *, max_memory: int, now_ms: int) -> None:
        """Grants credit for recording popped elements, which now exist only in a client."""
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
        # A single large write may use more than half of the room, but never all of it.
        fair = (self.free_bytes(max_memory) - debt) * 3 // 4
        return max(0, LEAST_SHARE_BYTES - debt, min(fair, most_debt - debt))

    def free_bytes(self, max_memory: int) -> int:
        """Returns the reserve's size minus the debts. The result may be negative."""
        free = size = reserve_bytes(max_memory)
        for other, each in self._accounts.items():
            # Deadlines can double the size of short keys, and that must not stop the workers.
            free -= max(0, each.debt - max_memory - size) if other == UNREFUSED else each.debt
        return free

    def _account_of(self, kind: int) -> int:
        accounts, commands = self._accounts, kind >> _PREFIX_BITS
        if kind in accounts or kind in (UNREFUSED, RETURNED, UNPACKING):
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
        """Reduces the debts by the bytes that a write to these keys has freed.

        Kinds that wrote to these keys are credited first, so that an acknowledgement repays its
        job's record rather than a producer's debt. Next, small debts come before large ones. The
        exception is space freed by taking a job: it goes to `RETURNED` first, since the job may
        need the space again.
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
        """Clears all debts. Call this when the data is within its limit again."""
        self._accounts.clear()

    def saved(self) -> SavedReserve | None:
        """Returns the state for a snapshot, or None if the reserve is in its initial state."""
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
        """Hashes a job's ids, or the whole job if it has none. Returns b"" for a non-job."""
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
        """Returns and resets the work count. Every write must call this: snapshots omit it."""
        steps, self._steps = self._steps, 0
        return steps

    def add(self, jobs: object, *, needs_id: bool) -> bool:
        """Remembers the jobs in a reply or a list of arguments. Returns whether there were any."""
        values: list[Any] = [jobs]
        has_added = False
        for value in values:  # the list grows during the loop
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
