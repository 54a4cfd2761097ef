"""Decorators that make a collection handle's method execute the `Operation` that it builds.

The result type depends on the handle's *mode*: blocking or async, and inside or outside a
transaction. The decorators are descriptors, so that overloads of `__get__` can declare the type for
each mode. The arguments keep their names and types.
"""

import functools
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from types import MethodType
from typing import Any, Concatenate, overload

import msgspec

from quorate.client.clerk.handles.handle import Handle
from quorate.client.clerk.handles.modes import (
    Async,
    Blocking,
    InAsyncTransaction,
    InTransaction,
    Mode,
)
from quorate.client.core.clerk.operations import Operation, ScanPage
from quorate.client.core.clerk.pending import Pending


class _Method[**Arguments, Result]:
    def __init__(self, build: Callable[Concatenate[Any, Arguments], Operation[Result]]) -> None:
        @functools.wraps(build)
        def call(
            handle: Handle[Mode], /, *args: Arguments.args, **kwargs: Arguments.kwargs
        ) -> object:
            return self._execute(handle.mode, build(handle, *args, **kwargs))

        self._call = call

    def _bind(self, handle: Handle[Mode] | None) -> object:
        return self._call if handle is None else MethodType(self._call, handle)

    def _execute(self, mode: Mode, operation: Operation[Result]) -> object:
        raise NotImplementedError


class ReadMethod[**Arguments, Result](_Method[Arguments, Result]):
    """A method that changes nothing."""

    @overload
    def __get__(
        self, handle: Handle[Blocking | InTransaction], owner: type
    ) -> Callable[Arguments, Result]: ...
    @overload
    def __get__(
        self, handle: Handle[Async | InAsyncTransaction], owner: type
    ) -> Callable[Arguments, Coroutine[Any, Any, Result]]: ...
    def __get__(self, handle: Handle[Mode] | None, owner: type) -> object:
        return self._bind(handle)

    def _execute(self, mode: Mode, operation: Operation[Result]) -> object:
        return mode.read(operation)


class WriteMethod[**Arguments, Result](_Method[Arguments, Result]):
    """A method that is executed at most once."""

    @overload
    def __get__(self, handle: Handle[Blocking], owner: type) -> Callable[Arguments, Result]: ...
    @overload
    def __get__(
        self, handle: Handle[Async], owner: type
    ) -> Callable[Arguments, Coroutine[Any, Any, Result]]: ...
    @overload
    def __get__(
        self, handle: Handle[InTransaction | InAsyncTransaction], owner: type
    ) -> Callable[Arguments, Pending[Result]]: ...
    def __get__(self, handle: Handle[Mode] | None, owner: type) -> object:
        return self._bind(handle)

    def _execute(self, mode: Mode, operation: Operation[Result]) -> object:
        return mode.write(msgspec.structs.replace(operation, is_write=True))


class ScanMethod[**Arguments, Result](_Method[Arguments, ScanPage[Result]]):
    """A method that yields the items of several reads."""

    @overload
    def __get__(
        self, handle: Handle[Blocking | InTransaction], owner: type
    ) -> Callable[Arguments, Iterator[Result]]: ...
    @overload
    def __get__(
        self, handle: Handle[Async | InAsyncTransaction], owner: type
    ) -> Callable[Arguments, AsyncIterator[Result]]: ...
    def __get__(self, handle: Handle[Mode] | None, owner: type) -> object:
        return self._bind(handle)

    def _execute(self, mode: Mode, operation: Operation[ScanPage[Result]]) -> object:
        return mode.scan(operation)
