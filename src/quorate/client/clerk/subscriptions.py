"""`Subscription` and `AsyncSubscription`: the pub/sub iterators that `subscribe` returns."""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from typing import Self

from quorate.client.core.clerk.waiting import ChannelMessage, received_of
from quorate.client.core.engine.deadlines import deadline_after, seconds_until
from quorate.client.core.pipelines.subscriber import MessageGap
from quorate.client.drivers.subscribers import AsyncSubscriber, SubscriberThread
from quorate.runtime.clock import monotonic_us

_FORK_GAP = MessageGap("the process was forked")


class Subscription:
    """Yields messages in the order in which they were published, until it is closed.

    When its node fails, the subscription resumes on another node. If that node cannot supply the
    missed messages, it yields a `MessageGap`. No message is ever delivered twice. A forked process
    resubscribes on its first read, which also yields a gap.
    """

    def __init__(
        self, subscriber: SubscriberThread, restart: Callable[[], SubscriberThread] | None = None
    ) -> None:
        self._restart = restart
        self._subscriber = subscriber

    def receive(self, *, wait: float | None = None) -> ChannelMessage | MessageGap | None:
        """Returns the next item, or None after `wait` seconds without one or once closed.

        Raises:
            NotExecutedError: the cluster was unavailable for the `timeout` given to `subscribe`, or
                a permission was revoked. The subscription keeps retrying.
        """
        if self._subscriber.is_inherited and self._restart is not None:
            self._subscriber = self._restart()
            return _FORK_GAP
        left = _countdown(wait)
        while (item := self._subscriber.take(next(left))) is not None:
            if (received := received_of(item)) is not None:
                return received
        return None

    def close(self) -> None:
        """Ends the subscription, including any iteration in another thread."""
        self._subscriber.close()

    def __iter__(self) -> Iterator[ChannelMessage | MessageGap]:
        while (received := self.receive()) is not None:
            yield received

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class AsyncSubscription:
    """A `Subscription` for `async for` and `async with`."""

    def __init__(
        self,
        subscriber: AsyncSubscriber,
        restart: Callable[[], Awaitable[AsyncSubscriber]] | None = None,
    ) -> None:
        self._restart = restart
        self._subscriber = subscriber

    async def receive(self, *, wait: float | None = None) -> ChannelMessage | MessageGap | None:
        """Returns the next item, or None after `wait` seconds without one or once closed."""
        if self._subscriber.is_inherited and self._restart is not None:
            self._subscriber = await self._restart()
            return _FORK_GAP
        left = _countdown(wait)
        while (item := await self._subscriber.take(next(left))) is not None:
            if (received := received_of(item)) is not None:
                return received
        return None

    async def close(self) -> None:
        """Ends the subscription, including any iteration in another task."""
        await self._subscriber.close()

    async def __aiter__(self) -> AsyncIterator[ChannelMessage | MessageGap]:
        while (received := await self.receive()) is not None:
            yield received

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


def _countdown(seconds: float | None) -> Iterator[float | None]:
    """Yields how many of these seconds are left; None for no limit."""
    deadline = deadline_after(seconds, monotonic_us())
    while True:
        yield seconds_until(deadline, monotonic_us())
