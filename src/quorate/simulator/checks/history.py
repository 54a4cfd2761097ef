"""Records all client calls with their outcomes, and checks that they are linearizable.

Every write appends an element that is unique in the run: `writer:n;` is that writer's n-th append.
The final value of a key therefore shows which appends took effect, how often and in which order.
Each append has a position in the value, and each read saw the value up to some position.

A history is linearizable if and only if these positions never contradict the times at which the
calls started and ended. Many events share one virtual microsecond, so the check uses the order in
which they were recorded.

Workloads with other data types have their own checks, which share `NumberedWrite`.
"""

from collections.abc import Iterable, Sequence

import msgspec

from quorate.simulator.violations import HistoryError


class Writer(msgspec.Struct, frozen=True):
    """A client, or one connection of a client."""

    name: bytes
    """The writer's unique name."""
    is_ordered: bool = False
    """Whether operations take effect in the order in which the writer started them."""
    settles: bool = False
    """Whether a later read by this writer settles an append with an unknown outcome.

    If so, the read shows conclusively whether the append took effect (`OutcomeUnknownError`).
    """


class RecordedAppend(msgspec.Struct, eq=False):
    """One append, with its outcome. Times are virtual microseconds."""

    writer: Writer
    number: int
    """The sequence number among the writer's appends."""
    key: bytes
    begun: int
    position: int
    """The number of operations that started before this append."""
    ended: int | None = None
    outcome: str = "pending"
    """`pending`, `acknowledged`, `unknown` or `not executed`."""
    length: int | None = None
    """The length of the value after the append, according to the reply."""
    precedes: int | None = None
    """The `position` of the first operation to start after this append ended."""

    @property
    def element(self) -> bytes:
        return b"%b:%d;" % (self.writer.name, self.number)


class RecordedRead(msgspec.Struct, eq=False):
    """One read; `value` is None until it is answered. See `RecordedAppend` for the rest."""

    writer: Writer
    key: bytes
    begun: int
    position: int
    ended: int | None = None
    value: bytes | None = None
    precedes: int | None = None


RecordedOperation = RecordedAppend | RecordedRead


class History:
    """The appends and reads of all clients."""

    def __init__(self) -> None:
        self._operations: list[RecordedOperation] = []
        self._numbers: dict[bytes, int] = {}

    def begin_append(self, writer: Writer, key: bytes, now: int) -> RecordedAppend:
        """Records the start of an append, and assigns it a unique element."""
        number = self._numbers.get(writer.name, 0) + 1
        self._numbers[writer.name] = number
        append = RecordedAppend(writer, number, key, now, len(self._operations))
        self._operations.append(append)
        return append

    def begin_read(self, writer: Writer, key: bytes, now: int) -> RecordedRead:
        read = RecordedRead(writer, key, now, len(self._operations))
        self._operations.append(read)
        return read

    def acknowledged(self, append: RecordedAppend, length: int, now: int) -> None:
        append.outcome, append.length = "acknowledged", length
        self._end(append, now)

    def unknown(self, append: RecordedAppend, now: int) -> None:
        """Records an unknown outcome: the append may take effect at any time, or never."""
        append.outcome = "unknown"
        self._end(append, now)

    def not_executed(self, append: RecordedAppend, now: int) -> None:
        """Records that the append never takes effect."""
        append.outcome = "not executed"
        self._end(append, now)

    def answered(self, read: RecordedRead, value: bytes, now: int) -> None:
        read.value = value
        self._end(read, now)

    def _end(self, operation: RecordedOperation, now: int) -> None:
        operation.ended, operation.precedes = now, len(self._operations)

    def count(self, outcome: str) -> int:
        """Returns the number of appends with the given outcome."""
        appends = (
            operation for operation in self._operations if isinstance(operation, RecordedAppend)
        )
        return sum(append.outcome == outcome for append in appends)

    @property
    def keys(self) -> list[bytes]:
        return sorted({operation.key for operation in self._operations})

    @property
    def operations(self) -> Sequence[RecordedOperation]:
        """All appends and reads, in the order in which they began."""
        return self._operations

    @property
    def reads(self) -> int:
        """How many reads were answered."""
        return sum(isinstance(o, RecordedRead) and o.value is not None for o in self._operations)

    def check(self, values: dict[bytes, bytes]) -> None:
        """Checks all outcomes against the final values of all keys.

        Raises:
            HistoryError: an acknowledged append was lost, an append took effect twice, an append
                reported as not executed took effect, a reply was wrong, a read was stale, or
                operations took effect out of order.
        """
        of_key: dict[bytes, list[RecordedOperation]] = {key: [] for key in sorted(values)}
        for operation in self._operations:
            of_key[operation.key].append(operation)
        for key, operations in of_key.items():
            value = values[key]
            appends = [
                operation for operation in operations if isinstance(operation, RecordedAppend)
            ]
            _check_contents(key, value, appends)
            places = _places(value, operations)
            _check_answers(key, value, operations, places)
            _check_times(key, operations, places)
            _check_program_order(key, operations, places)
            _check_settled(key, operations, places)


# ---------------------------------------------------------------------- the check


class _Place(msgspec.Struct, frozen=True):
    """The place of an operation in the final value of its key."""

    after: int
    """The length of the value before the operation."""
    until: int
    """The length after the operation. For a read, both fields are the length that it saw."""


_Places = dict[int, _Place]
"""The places of the operations that took effect, by their index among the key's operations."""


def _check_contents(key: bytes, value: bytes, appends: list[RecordedAppend]) -> None:
    found = [element + b";" for element in value.split(b";")[:-1]]
    there = set(found)
    if len(there) != len(found):
        twice = next(element for element in found if found.count(element) > 1)
        raise HistoryError(
            f"{twice!r} is {found.count(twice)} times in {key!r}",
            *(append for append in appends if append.element == twice),
        )
    for append in appends:
        if append.outcome == "acknowledged" and append.element not in there:
            raise HistoryError(f"{append.element!r} was acknowledged and is not in {key!r}", append)
        if append.outcome == "not executed" and append.element in there:
            raise HistoryError(
                f"{append.element!r} is in {key!r}, though reported as not executed", append
            )
    unexpected = there - {append.element for append in appends}
    if unexpected:
        raise HistoryError(f"{sorted(unexpected)!r} in {key!r} were never appended")


def _places(value: bytes, operations: list[RecordedOperation]) -> _Places:
    ends: dict[bytes, int] = {}
    end = 0
    for element in value.split(b";")[:-1]:
        end += len(element) + 1
        ends[element + b";"] = end
    places: _Places = {}
    for position, operation in enumerate(operations):
        match operation:
            case RecordedRead(value=bytes(seen)):
                places[position] = _Place(len(seen), len(seen))
            case RecordedAppend(element=element) if element in ends:
                places[position] = _Place(ends[element] - len(element), ends[element])
            case _:
                pass
    return places


def _check_answers(
    key: bytes, value: bytes, operations: list[RecordedOperation], places: _Places
) -> None:
    for position, place in places.items():
        match operations[position]:
            case RecordedRead(value=bytes(seen)) as read if not value.startswith(seen):
                raise HistoryError(
                    f"a read of {key!r} that began at {read.begun} us gave {seen!r}, which the "
                    f"value never was",
                    read,
                )
            case RecordedAppend(length=int(length)) as append if length != place.until:
                raise HistoryError(
                    f"{append.element!r} was acknowledged with a length of {length}, but it ends "
                    f"at {place.until} of {key!r}",
                    append,
                )
            case _:
                pass


def _check_times(key: bytes, operations: list[RecordedOperation], places: _Places) -> None:
    """Checks that an operation that ended before another began has an earlier place."""
    ended = sorted(
        (end, position)
        for position in places
        if (end := operations[position].precedes) is not None and _is_certain(operations[position])
    )
    latest: int | None = None
    next_end = 0
    for position, place in places.items():
        operation = operations[position]
        while next_end < len(ended) and ended[next_end][0] <= operation.position:
            candidate = ended[next_end][1]
            if latest is None or places[candidate].until > places[latest].until:
                latest = candidate
            next_end += 1
        if latest is not None and place.after < places[latest].until:
            raise HistoryError(
                f"{_describe(operation)} of {key!r} began at {operation.begun} us and is at "
                f"{place.after}, but {_describe(operations[latest])} had ended at "
                f"{operations[latest].ended} us at {places[latest].until}",
                operations[latest],
                operation,
            )


def _check_program_order(key: bytes, operations: list[RecordedOperation], places: _Places) -> None:
    """Checks that the operations of an ordered writer took effect in program order.

    An append with an unknown outcome may still take effect after a later read.
    """
    latest: dict[Writer, int] = {}
    latest_certain: dict[Writer, int] = {}
    for position, place in places.items():
        operation = operations[position]
        writer = operation.writer
        if not writer.is_ordered:
            continue
        before = (latest if isinstance(operation, RecordedAppend) else latest_certain).get(writer)
        if before is not None and place.after < places[before].until:
            raise HistoryError(
                f"{_describe(operation)} of {key!r} is at {place.after}, before "
                f"{_describe(operations[before])} at {places[before].until}, which its writer "
                "had begun earlier",
                operations[before],
                operation,
            )
        latest[writer] = position
        if _is_certain(operation):
            latest_certain[writer] = position


def _check_settled(key: bytes, operations: list[RecordedOperation], places: _Places) -> None:
    """Checks that an unknown append never took effect if its writer's later read missed it."""
    unknown: dict[Writer, list[int]] = {}
    for position, place in places.items():
        operation = operations[position]
        match operation:
            case RecordedAppend(outcome="unknown", writer=writer) if writer.settles:
                unknown.setdefault(writer, []).append(position)
            case RecordedRead(writer=writer):
                for earlier in unknown.get(writer, []):
                    append = operations[earlier]
                    assert append.precedes is not None
                    is_later = append.precedes <= operation.position
                    if is_later and places[earlier].until > place.until:
                        raise HistoryError(
                            f"{_describe(append)} had an unknown outcome, a later read of {key!r} "
                            "by the same writer did not show it, and yet it took effect",
                            append,
                            operations[position],
                        )
            case _:
                pass


def _is_certain(operation: RecordedOperation) -> bool:
    return isinstance(operation, RecordedRead) or operation.outcome == "acknowledged"


def _describe(operation: RecordedOperation) -> str:
    match operation:
        case RecordedAppend(element=element):
            return f"the append of {element!r}"
        case RecordedRead(writer=writer):
            return f"a read by {writer.name!r}"


# ---------------------------------------------------------------------- numbered writes

NEVER = 2**63
"""The end time of a call that got no reply."""


class NumberedWrite(msgspec.Struct, eq=False):
    """A write that carries a unique number: a push, a message or an entry of a stream.

    Without a reply it may take effect at any later time, or never.
    """

    number: int
    """The unique number, which increases with `begun`."""
    begun: int
    ended: int = NEVER
    """When it was first known to have taken effect."""
    is_refused: bool = False
    """Whether it is known to have no effect."""


def find_overtaken(
    writes: Iterable[NumberedWrite],
) -> tuple[NumberedWrite, NumberedWrite] | None:
    """Returns two writes in the wrong order: the first had ended before the second began."""
    latest = None
    for write in writes:
        if latest is not None and write.ended <= latest.begun:
            return write, latest
        if latest is None or write.begun > latest.begun:
            latest = write
    return None
