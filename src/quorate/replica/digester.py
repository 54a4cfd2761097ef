"""Computes the state's digest for a comparison round (`rounds`), while entries are applied.

The digester hashes snapshot sections incrementally, without storing them. The digest therefore
covers everything in a snapshot, and needs no more memory than a snapshot.

Only one walk over the state can run at a time. A snapshot that becomes due waits for the digest,
and a node that is already taking a snapshot skips the round. If the round is then repeated, the
digest takes priority and the snapshot restarts afterwards.
"""

import hashlib
from collections.abc import Callable, Iterator
from typing import Protocol

import msgspec

from quorate.raft.configuration import NodeId
from quorate.raft.entry import Entry
from quorate.replica.replicated_state import decode_section
from quorate.replica.rounds import REPEAT, Round, RoundState, repeat
from quorate.replica.snapshot_taker import SnapshotTaker
from quorate.replica.state_machine import SnapshotRefusedError

_PAUSE_FACTOR = 4
_MIN_PAUSE_US = 4_000
_MAX_PAUSE_US = 20_000
"""A step takes about a millisecond. The pause after it is a multiple of its turn's duration."""
_HURRIED_STEPS = 4
"""While a snapshot waits, each turn makes this many steps, without a pause."""


class ContentsHash(Protocol):
    """Hashes the sections of a machine's snapshot, whatever their order and boundaries."""

    def add(self, section: bytes) -> Iterator[None]:
        """Hashes the next section incrementally, one part per iteration."""
        ...

    def digest(self) -> bytes: ...


class OrderedHash:
    """The hash for a machine whose snapshots of equal states are identical byte streams."""

    def __init__(self) -> None:
        self._hash = hashlib.sha256()

    def add(self, section: bytes) -> Iterator[None]:
        self._hash.update(section)
        return iter(())

    def digest(self) -> bytes:
        return self._hash.digest()


def digest_in_steps(sections: Iterator[bytes], machine: ContentsHash) -> Iterator[bytes]:
    """Yields empty bytes between the steps, and the digest of a snapshot's sections at the end."""
    others = hashlib.sha256()
    for encoded in sections:
        if not encoded:
            yield b""
            continue
        section = decode_section(encoded)
        del encoded
        if section.number == 1:
            # Without a preference, the digest has to equal that of earlier releases.
            *head, preference = msgspec.structs.astuple(section.head)
            others.update(msgspec.msgpack.encode(head) + preference)
        for part in section.sessions:  # equal tables are cut into equal sections
            others.update(part)
        for part in section.machine:
            for _ in machine.add(part):
                yield b""
        if not section.is_last:
            yield b""
    others.update(machine.digest())
    yield others.digest()


class Digester:
    """Computes this node's digest in each comparison round. The attributes are read-only.

    Args:
        new_hash: creates a hash suitable for the state machine. If None, all rounds are missed.
        log_end: the index and term of the last log entry at startup.
    """

    def __init__(
        self,
        me: NodeId,
        taker: SnapshotTaker,
        new_hash: Callable[[], ContentsHash] | None,
        log_end: tuple[int, int],
    ) -> None:
        self.round: Round | None = None
        """This node's status in the latest round."""
        self.has_spared = False
        """Whether the latest round has spared a node."""
        self.is_walking = False
        self.due_at = 0
        """When to call `advance` next, while `is_walking`."""
        self.duration_us = 0
        """How long the latest digest has taken, or has taken so far."""
        self._sparing = repeat(spared=me)
        self._taker = taker
        self._new_hash = new_hash
        self._log_end = log_end
        self._steps: Iterator[bytes] = iter(())
        self._began_at: int | None = None
        self._stepped_at: int | None = None  # None once the pause after that step has begun
        self._awaited_snapshot = 0

    def begin(self, entry: Entry, snapshot: Callable[[], Iterator[bytes]]) -> None:
        """Starts the round for the entry that was just applied, replacing any earlier round."""
        self.abandon()
        is_repeat = entry.data.startswith(REPEAT)
        self.has_spared = is_repeat and entry.data != REPEAT
        is_replayed = entry.index <= self._log_end[0] and entry.term <= self._log_end[1]
        taking = self._taker.snapshot_under_way
        if is_replayed or self._new_hash is None:
            state = RoundState.MISSED
        elif entry.data == self._sparing:
            if self.round is not None and self.round.state is RoundState.DONE:
                return  # that digest was found equal, and stays on show
            state = RoundState.LEFT_OUT
        elif taking is not None and not is_repeat:
            state, self._awaited_snapshot = RoundState.SNAPSHOTTING, taking.index
        else:
            state, self.due_at = RoundState.COMPUTING, 0
            self.duration_us = 0
            self._began_at = self._stepped_at = None
            self._taker.yield_to_digest()
            self._steps = digest_in_steps(snapshot(), self._new_hash())
            self.is_walking = True
        self.round = Round(entry.index, entry.time_ms, is_repeat, state)

    def advance(self, now: int, *, hurries: bool) -> None:
        """Continues the digest if that is due. The state must not be busy."""
        if self._stepped_at is not None:  # only the next turn shows how long a step has taken
            pause_us = _PAUSE_FACTOR * (now - self._stepped_at)
            self.due_at = now + min(max(pause_us, _MIN_PAUSE_US), _MAX_PAUSE_US)
            self._stepped_at = None
        if now < self.due_at and not hurries:
            return
        if self._began_at is None:
            self._began_at = now
        self.duration_us = now - self._began_at
        self.due_at = self._stepped_at = now
        for _ in range(_HURRIED_STEPS if hurries else 1):
            try:
                digest = next(self._steps)
            except SnapshotRefusedError:
                self._taker.want()  # the snapshot will fail too, and report the reason
                self.abandon()
                return
            if digest:
                self._end(RoundState.DONE, digest)
                return

    def abandon(self) -> None:
        """Drops the digest that is being computed."""
        if self.is_walking:
            self._end(RoundState.MISSED)

    def drop_out(self) -> None:
        """Drops the digest of a regular round, so that the node can serve."""
        if self.is_walking and self.round is not None and not self.round.is_repeat:
            self._end(RoundState.LEFT_OUT)

    def check_snapshot(self) -> None:
        """Marks the round as left out once the snapshot that displaced it has ended."""
        if self.round is not None and self.round.state is RoundState.SNAPSHOTTING:
            taking = self._taker.snapshot_under_way
            if taking is None or taking.index != self._awaited_snapshot:
                self.round = msgspec.structs.replace(self.round, state=RoundState.LEFT_OUT)

    def _end(self, state: RoundState, digest: bytes = b"") -> None:
        assert self.round is not None
        self.round = msgspec.structs.replace(self.round, state=state, digest=digest)
        self._steps, self.is_walking = iter(()), False
        self._taker.digest_ended()
