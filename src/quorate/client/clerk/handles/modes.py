"""The four *modes* in which a handle executes its operations.

A mode is either blocking or async, and works either directly on a Clerk or inside a transaction.
"""

from collections.abc import AsyncIterator, Awaitable, Iterator
from typing import Protocol

from quorate.client.core.clerk.operations import Operation, ScanPage
from quorate.client.core.clerk.pending import Pending
from quorate.client.core.clerk.transactions import TransactionRun, read_types


class Execute(Protocol):
    """Executes an operation through a `Clerk`, with a timeout that is already set."""

    def __call__[Result](self, operation: Operation[Result], /) -> Result: ...


class AsyncExecute(Protocol):
    """Executes an operation through an `AsyncClerk`, with a timeout that is already set."""

    def __call__[Result](self, operation: Operation[Result], /) -> Awaitable[Result]: ...


class BlockingReads:
    """The base of the modes in which a read returns its result."""

    def __init__(self, execute: Execute) -> None:
        self._execute = execute

    def read[Result](self, operation: Operation[Result]) -> Result:
        return self._execute(operation)

    def scan[Result](self, step: Operation[ScanPage[Result]] | None) -> Iterator[Result]:
        while step is not None:
            found = self.read(step)
            yield from found.items
            step = found.following


class AsyncReads:
    """The base of the modes in which a read is awaited."""

    def __init__(self, execute: AsyncExecute) -> None:
        self._execute = execute

    async def read[Result](self, operation: Operation[Result]) -> Result:
        return await self._execute(operation)

    async def scan[Result](self, step: Operation[ScanPage[Result]] | None) -> AsyncIterator[Result]:
        while step is not None:
            found = await self.read(step)
            for item in found.items:
                yield item
            step = found.following


class Blocking(BlockingReads):
    """The mode of a `Clerk`: methods return their results."""

    def write[Result](self, operation: Operation[Result]) -> Result:
        return self._execute(operation)


class Async(AsyncReads):
    """The mode of an `AsyncClerk`: methods are awaited."""

    async def write[Result](self, operation: Operation[Result]) -> Result:
        return await self._execute(operation)


class InTransaction(BlockingReads):
    """The mode of a `Transaction`: reads watch their keys, and writes return a `Pending`."""

    def __init__(self, run: TransactionRun, execute: Execute) -> None:
        super().__init__(execute)
        self._run = run

    def read[Result](self, operation: Operation[Result]) -> Result:
        if keys := self._run.keys_to_watch(operation):
            self._run.watch(self._execute(read_types(keys)))
        return self._execute(operation)

    def write[Result](self, operation: Operation[Result]) -> Pending[Result]:
        return self._run.change(operation)


class InAsyncTransaction(AsyncReads):
    """The mode of an `AsyncTransaction`: reads are awaited, and writes return a `Pending`."""

    def __init__(self, run: TransactionRun, execute: AsyncExecute) -> None:
        super().__init__(execute)
        self._run = run

    async def read[Result](self, operation: Operation[Result]) -> Result:
        if keys := self._run.keys_to_watch(operation):
            self._run.watch(await self._execute(read_types(keys)))
        return await self._execute(operation)

    def write[Result](self, operation: Operation[Result]) -> Pending[Result]:
        return self._run.change(operation)


Mode = Blocking | Async | InTransaction | InAsyncTransaction
