"""Puts a later version into force.

Until then no snapshot stores what the later version adds, although a new release may already set
it, for example while it replays old commands. So nodes differ in it, and each resets it to its
default before `upgrade` runs. The state is then that of a node that has just restored a snapshot.
"""

from collections import deque

from quorate.classes.definition import ClassDefinition
from quorate.classes.dismantling import dismantle
from quorate.classes.errors import UnstorableError
from quorate.classes.executor import Executor
from quorate.classes.values.records import RecordKind
from quorate.slices import pause_point


def raise_version(executor: Executor, definition: ClassDefinition, version: int) -> None:
    """Resets what the versions up to this one add, and runs `upgrade` for each of them."""
    present = executor.circumstances.version
    for name, field in definition.attributes.items():
        if field.since > present:
            assert field.default is not None, "a field with `since` has a default"
            setattr(executor.instance, name, field.default())
    if _has_later_fields(definition, present):
        _reload(executor, definition, present)
    for step in range(present + 1, version + 1):
        executor.upgrade(step)


def _has_later_fields(definition: ClassDefinition, version: int) -> bool:
    records = [kind for kind in definition.codec.kinds() if isinstance(kind, RecordKind)]
    fields = (field for kind in records if not kind.is_root for field in kind.fields.values())
    return any(field.since > version for field in fields)


def _reload(executor: Executor, definition: ClassDefinition, version: int) -> None:
    """Passes the state through its encoding, since a frozen record in a set cannot be reset.

    The objects are freed before their copies are made, so only the encoding takes extra memory.
    """
    pieces: deque[bytes] = deque()
    try:
        for piece in definition.codec.pieces(executor.state(), version=version):
            pieces.append(piece)
            pause_point()
    except UnstorableError:
        return  # every node has that value, and reports it when it takes a snapshot
    remains = list(vars(executor.instance).values())
    vars(executor.instance).clear()
    for _ in dismantle(remains):
        pause_point(may_vary=True)
    reader = definition.codec.reader()
    while pieces:
        reader.feed(pieces.popleft())
        pause_point()
    executor.restore(reader.value)
