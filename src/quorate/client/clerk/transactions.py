"""The Clerks' optimistic transactions, which rerun a function until it has no conflict.

This module contains the retry loop, and the `Transaction` object that the caller's function
receives. `quorate.client.core.clerk.transactions` tracks the reads and writes of each run, and
defines what a conflict is.
"""

import inspect
from collections.abc import Awaitable, Callable
from typing import Any

import msgspec

from quorate.client.clerk.handles.modes import (
    AsyncExecute,
    Execute,
    InAsyncTransaction,
    InTransaction,
    Mode,
)
from quorate.client.clerk.handles.source import HandleSource
from quorate.client.clerk.locks.held import BaseHeldLock, requirement_of
from quorate.client.core.clerk.arguments import encode
from quorate.client.core.clerk.operations import Operation, TransactionBasis, publish
from quorate.client.core.clerk.pending import Pending
from quorate.client.core.clerk.transactions import TransactionRun, read, read_types
from quorate.client.core.errors import ClerkError
from quorate.client.drivers.asynchronous import await_plan
from quorate.client.drivers.blocking import run_plan


class _BaseTransaction[ModeT: Mode](HandleSource[ModeT]):
    """The transaction methods that never wait, and so are the same for both Clerks."""

    def __init__(self, run: TransactionRun, execute: Callable[[Operation[Any]], Any]) -> None:
        self._run = run
        self._execute = execute

    def put(self, key: bytes | str, value: bytes | str, *, ttl: float | None = None) -> None:
        """Sets `key` to `value` on commit; with `ttl`, the key expires after that many seconds."""
        self._run.put(key, value, ttl)

    def delete(self, key: bytes | str) -> None:
        """Deletes `key` on commit, if it exists at that time."""
        self._run.delete(key)

    def publish(self, channel: bytes | str, data: bytes | str) -> Pending[int]:
        """Publishes a message if and when the transaction commits."""
        return self._run.change(publish(channel, data))

    def require(self, held: BaseHeldLock) -> None:
        """Lets the transaction commit only while the lock is held; else raises `LockLostError`."""
        self._run.require(requirement_of(held))


class Transaction(_BaseTransaction[InTransaction]):
    """The argument of the function given to `Clerk.transaction`; it reads and writes keys.

    A read of a string sees the writes that the function has made before it. A collection cannot
    be read after the function has written it.
    """

    def get(self, key: bytes | str) -> bytes:
        """Returns the value of `key`, or `b""` if there is no such key."""
        return self.get_or_none(key) or b""

    def get_or_none(self, key: bytes | str) -> bytes | None:
        """Returns the value of `key`, or None if there is no such key."""
        encoded = encode("key", key)
        if not self._run.knows(encoded):
            self._run.add_reading(encoded, self._execute(read(encoded)))
        return self._run.value_of(encoded)

    def _mode(self, timeout: float | None) -> InTransaction:
        _check_no_timeout(timeout)
        return InTransaction(self._run, self._execute)


class AsyncTransaction(_BaseTransaction[InAsyncTransaction]):
    """The argument of the function given to `AsyncClerk.transaction`; it reads and writes keys.

    A read of a string sees the writes that the function has made before it. A collection cannot
    be read after the function has written it.
    """

    async def get(self, key: bytes | str) -> bytes:
        """Returns the value of `key`, or `b""` if there is no such key."""
        return await self.get_or_none(key) or b""

    async def get_or_none(self, key: bytes | str) -> bytes | None:
        """Returns the value of `key`, or None if there is no such key."""
        encoded = encode("key", key)
        if not self._run.knows(encoded):
            self._run.add_reading(encoded, await self._execute(read(encoded)))
        return self._run.value_of(encoded)

    def _mode(self, timeout: float | None) -> InAsyncTransaction:
        _check_no_timeout(timeout)
        return InAsyncTransaction(self._run, self._execute)


def _check_no_timeout(timeout: float | None) -> None:
    if timeout is not None:
        raise TypeError("a transaction has one timeout: give it to `transaction`")


def _with_basis(execute: Callable[[Operation[Any]], Any]) -> Callable[[Operation[Any]], Any]:
    """Wraps `execute` so that all operations of one run share a `TransactionBasis`."""
    basis = TransactionBasis()
    return lambda operation: execute(msgspec.structs.replace(operation, basis=basis))


def run_transaction[Result](
    change: Callable[[Transaction], Result], execute_any: Execute
) -> Result:
    """Runs `change` until a run has no conflict; returns its result or raises its exception."""
    if inspect.iscoroutinefunction(change):
        raise TypeError("change must be a plain function; `AsyncClerk` takes an async one")
    while True:
        run, execute = TransactionRun(), _with_basis(execute_any)
        try:
            result = change(Transaction(run, execute))
        except ClerkError:
            raise
        except Exception:
            check = run.check()
            if check is None or execute(check):
                raise
        else:
            if keys := run.unchecked_keys:
                run.check_types(execute(read_types(keys)))
            for requirement in run.requirements:
                if (error := InTransaction(run, execute).read(requirement)) is not None:
                    raise error
            if run_plan(run.finish(), execute):
                return result


def _checked[Result](changing: Awaitable[Result]) -> Awaitable[Result]:
    if not inspect.isawaitable(changing):
        raise TypeError("change must be an async function; `Clerk` takes a plain one")
    return changing


async def run_async_transaction[Result](
    change: Callable[[AsyncTransaction], Awaitable[Result]], execute_any: AsyncExecute
) -> Result:
    """Like `run_transaction`, for an async function."""
    while True:
        run, execute = TransactionRun(), _with_basis(execute_any)
        try:
            result = await _checked(change(AsyncTransaction(run, execute)))
        except ClerkError:
            raise
        except Exception:
            check = run.check()
            if check is None or await execute(check):
                raise
        else:
            if keys := run.unchecked_keys:
                run.check_types(await execute(read_types(keys)))
            for requirement in run.requirements:
                if (error := await InAsyncTransaction(run, execute).read(requirement)) is not None:
                    raise error
            if await await_plan(run.finish(), execute):
                return result
