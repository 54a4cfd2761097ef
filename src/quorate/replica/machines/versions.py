"""The interface of a state machine that has versions, such as a program's class.

A version is to a program what a feature level is to Quorate: an entry sets it, and later entries
are applied by its rules. The entry holds a *declaration* of that version, which only the machine
can read. A node with a machine that does not fit the declaration stops there.
"""

from collections.abc import Callable
from typing import Protocol, runtime_checkable

import msgspec

from quorate.wire.announcement import MachineVersion


class IncompatibleClassError(ValueError):
    """The log or a snapshot is of another class, or of a version that this one cannot keep.

    It stops the node, which would otherwise differ from the nodes that can read the data.
    """


@runtime_checkable
class VersionedMachine(Protocol):
    """The additional interface of a machine that has versions."""

    @property
    def declared_version(self) -> int:
        """The version that the last declaration has set; 0 before the first."""
        ...

    def declare(self, declaration: bytes) -> None:
        """Sets the version, right after `enter`.

        Raises:
            IncompatibleClassError: this machine does not fit the declaration.
        """
        ...


class OwnVersion(msgspec.Struct, frozen=True):
    """The version of the machine that a node runs.

    Attributes:
        announced: what the node's hello says of it.
        declaration: the data of the entry that sets this version.
        check: raises `IncompatibleClassError` unless the machine fits a declaration.
    """

    announced: MachineVersion
    declaration: bytes
    check: Callable[[bytes], object]


def declare(machine: object, declaration: bytes) -> None:
    """Applies an entry that sets the version, or raises `IncompatibleClassError`."""
    if not isinstance(machine, VersionedMachine):
        raise IncompatibleClassError(
            "the data belongs to a program's `Replicated` class: open it with that program"
        )
    machine.declare(declaration)
