"""The validated input of a simulation: a class, its clients, and the user's checks."""

import inspect
import traceback
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import msgspec

from quorate.classes.replicated import Replicated, definition_of
from quorate.testing.classes.local_inputs import is_users_file

_MAX_NODES = 7
_MAX_ERROR_LINES = 10

ClientFunction = Callable[[Any], Awaitable[object]]
StateCheck = Callable[[Any], object]


class ProgramRelease(msgspec.Struct, frozen=True):
    """One release of the application, which can be installed on a node."""

    cls: type[Replicated]
    clients: tuple[ClientFunction, ...]
    """The clients of the whole cluster."""
    clients_cls: type[Replicated]
    """The class whose methods these clients call."""


class SimulationSubject(msgspec.Struct, frozen=True, kw_only=True):
    """The arguments of `Simulation.run`, where they are documented.

    Raises:
        TypeError: a client or a check is of the wrong kind.
        ValueError: a number is out of range, or the upgrade does not increase the version.
    """

    releases: tuple[ProgramRelease, ...]
    """The initial release, followed by the upgraded release if there is one."""
    invariant: StateCheck | None
    final: StateCheck | None
    may_raise_after_change: tuple[type[Exception], ...]
    nodes: int
    seconds: int
    settle_seconds: int

    def __post_init__(self) -> None:
        if not 1 <= self.nodes <= _MAX_NODES:
            raise ValueError(f"nodes must be a number from 1 to {_MAX_NODES}; got {self.nodes!r}")
        for name in ("seconds", "settle_seconds"):
            if not isinstance(value := getattr(self, name), int) or value < 1:
                raise ValueError(f"{name} must be a whole number, at least 1; got {value!r}")
        for check in (self.invariant, self.final):
            if inspect.iscoroutinefunction(check):
                raise TypeError(
                    f"{check!r} receives the state directly, so it must be a plain `def`"
                )
        for release in self.releases:
            _check_release(release)
        old, new = self.releases[0].cls, self.releases[-1].cls
        if len(self.releases) > 1 and new.version <= old.version:
            raise ValueError(
                f"upgrade_to needs a later version than {old.version}: "
                f"`class {new.__name__}(Replicated, version={old.version + 1})`"
            )


def _check_release(release: ProgramRelease) -> None:
    definition_of(release.cls)
    if not release.clients:
        raise ValueError("a simulation needs at least one client")
    for client in release.clients:
        if not callable(client):
            raise TypeError(
                "a client is an `async def client(node)`, passed without calling it; "
                f"got {client!r}"
            )


def describe_failed_check(check: StateCheck, state: object) -> str | None:
    """Runs an invariant or a final check; returns the failure as text, or None if it passes.

    A check may either use `assert` and return nothing, or return whether it passed.
    """
    try:
        result = check(state)
    except KeyboardInterrupt:
        raise
    except BaseException as error:  # noqa: BLE001 - the user's code, which may call `pytest.fail`
        return describe_error(error)
    if inspect.iscoroutine(result) or inspect.isgenerator(result):
        result.close()
        return f"It has returned a {type(result).__name__}, so nothing was checked."
    if result is None or result:
        return None
    return f"It has returned {result!r}."


def describe_error(error: BaseException) -> str:
    """Formats an exception, with the last line of the user's code in its traceback."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    text = "\n".join(str(error).splitlines()[:_MAX_ERROR_LINES])
    text = f"{type(error).__name__}: {text}" if text else type(error).__name__
    frames = traceback.extract_tb(error.__traceback__)
    for frame in reversed(frames):
        if is_users_file(frame.filename):
            return f"{text}\nat {Path(frame.filename).name}:{frame.lineno}: {frame.line}"
    return text
