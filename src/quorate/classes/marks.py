"""The `command` and `query` decorators and the `since` annotation for replicated classes."""

import inspect
from collections.abc import Callable
from functools import partial, wraps
from typing import Any, NamedTuple, cast, overload

_MARK = "__quorate_mark__"


class MethodMark(NamedTuple):
    """What `command` or `query` has recorded about a method."""

    function: Callable[..., Any]
    is_command: bool
    since: int


class AddedIn(NamedTuple):
    """The metadata that `since` puts into an annotation."""

    version: int


@overload
def command[MethodT: Callable[..., Any]](method: MethodT, /) -> MethodT: ...
@overload
def command[MethodT: Callable[..., Any]](*, since: int = 1) -> Callable[[MethodT], MethodT]: ...
def command[MethodT: Callable[..., Any]](
    method: MethodT | None = None, /, *, since: int = 1
) -> object:
    """Marks a method that changes the state. Every node executes it, in log order.

    The method may depend only on the state, its arguments and `self.context`. If it raises an
    exception, the caller gets the exception, and changes made before it are not rolled back.

    Args:
        method: the method, if the decorator is used without parentheses.
        since: the version of the class that adds the command.
    """
    mark = partial(_mark, is_command=True, version=check_version(since))
    return mark if method is None else mark(method)


@overload
def query[MethodT: Callable[..., Any]](method: MethodT, /) -> MethodT: ...
@overload
def query[MethodT: Callable[..., Any]](*, since: int = 1) -> Callable[[MethodT], MethodT]: ...
def query[MethodT: Callable[..., Any]](
    method: MethodT | None = None, /, *, since: int = 1
) -> object:
    """Marks a method that only reads the state. The caller's node executes it.

    It sees every command that finished before the call. The caller gets a copy of the result.

    Args:
        method: the method, if the decorator is used without parentheses.
        since: the version of the class that adds the query.
    """
    mark = partial(_mark, is_command=False, version=check_version(since))
    return mark if method is None else mark(method)


def since(version: int) -> AddedIn:
    """Marks an attribute, field or parameter that a later version of the class adds.

    Write `priority: Annotated[int, since(2)] = 0`. The default is not stored, so nodes of the
    earlier release can read the data. Never change that default.
    """
    return AddedIn(check_version(version))


def check_version(version: object) -> int:
    if type(version) is not int or version < 1:
        raise ValueError(f"a version is a whole number from 1 on, not {version!r}")
    return version


def mark_of(method: object) -> MethodMark | None:
    return cast("MethodMark | None", getattr(method, _MARK, None))


def _mark[MethodT: Callable[..., Any]](
    method: MethodT, *, is_command: bool, version: int
) -> MethodT:
    if not inspect.isfunction(method):
        raise TypeError(f"only a plain method can be a command or query, not {method!r}")
    name = method.__qualname__
    if mark_of(method) is not None:
        raise TypeError(f"{name} is marked twice: it is either a command or a query")
    if inspect.iscoroutinefunction(method) or inspect.isasyncgenfunction(method):
        raise TypeError(f"{name} cannot be async: a command or query runs without waiting")
    if inspect.isgeneratorfunction(method):
        raise TypeError(f"{name} cannot be a generator: return a list")
    mark = MethodMark(method, is_command, version)

    @wraps(method)
    def call(self: Any, /, *args: object, **kwargs: object) -> object:  # noqa: ANN401
        return self._quorate_run(mark, args, kwargs)

    setattr(call, _MARK, mark)
    return cast("MethodT", call)
