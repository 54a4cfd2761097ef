"""The connection on which all threads of a process receive the states of their tasks.

A worker publishes each state of a task on that task's own channel. To see every state, the sender
must have subscribed before it sends the task, which would double the time of `delay`. So it
also subscribes to the channels of some *spare* task ids, which the next tasks get. Only a task
without a spare id then waits for a node.

Each subscription command costs a log entry. Channels are therefore dropped in batches, shortly
after their last listener has left.
"""

import threading
import weakref
from collections import deque
from collections.abc import Callable, Container, Iterable
from contextlib import suppress
from typing import Any
from uuid import uuid4

from quorate.client.core.errors import ClerkError
from quorate.client.core.pipelines.subscriber import (
    MAX_UNREAD_BYTES,
    SubscriberCore,
)
from quorate.client.core.pipelines.subscriptions import MAX_NAMES_PER_REQUEST
from quorate.client.redis_py.blocking_connection import STALLED_S, BlockingOnceConnection
from quorate.client.redis_py.errors import parse_error
from quorate.runtime.clock import monotonic_us, wall_clock_ms

MAX_SPARES = 63
"""The most ids in one subscription command. The number doubles while all of them get used."""
SPARE_LIFE_MS = 10_000
"""Afterwards an idle process holds no channel. This is measured on the wall clock, so that copies
of a process, restored from one snapshot, do not share ids."""
SWEEP_US = 100_000
"""A channel without listeners stays for at least this long."""


class Inbox:
    """The unread messages of one listener. The methods are thread-safe.

    Args:
        wanted: the listener's channels. Once it removes one, the unread messages are dropped.

    Attributes:
        missed: the channels that may have lost messages. The listener removes them.
    """

    def __init__(self, wanted: Container[bytes]) -> None:
        self.missed: set[bytes] = set()
        self._wanted = wanted
        self._changed = threading.Condition()
        self._messages: deque[tuple[bytes, bytes]] = deque()
        self._size = 0

    def put(self, channel: bytes, data: bytes) -> None:
        with self._changed:
            self._drop_unwanted()
            while self._messages and self._size + len(data) > MAX_UNREAD_BYTES:
                self.missed.add(self._pop()[0])
                self._drop_unwanted()
            self._messages.append((channel, data))
            self._size += len(data)
            self._changed.notify()

    def note_gap(self, channel: bytes) -> None:
        self.missed.add(channel)
        self.wake()

    def take(self, timeout_s: float | None) -> bytes | None:
        """Returns the next message; None after a timeout, a gap or `wake`."""
        with self._changed:
            self._drop_unwanted()
            if not (self._messages or self.missed):
                self._changed.wait(timeout_s)
                self._drop_unwanted()
            return self._pop()[1] if self._messages else None

    def wake(self) -> None:
        with self._changed:
            self._changed.notify_all()

    def _drop_unwanted(self) -> None:
        while self._messages and self._messages[0][0] not in self._wanted:
            self._pop()

    def _pop(self) -> tuple[bytes, bytes]:
        message = self._messages.popleft()
        self._size -= len(message[1])
        return message


class _Channel:
    def __init__(self) -> None:
        self.inboxes: set[Inbox] = set()
        self.is_active = False
        """Whether a node has confirmed the subscription since the last gap. A move keeps it."""

    def note_gap(self, name: bytes) -> None:
        self.is_active = False
        for inbox in tuple(self.inboxes):
            inbox.note_gap(name)


class Subscription:
    """One subscriber for many inboxes. The methods are thread-safe.

    It closes itself if it loses its node while nobody listens, and counts as closed after a fork.
    """

    def __init__(self, connection: BlockingOnceConnection) -> None:
        self._connection = connection
        self._lock = threading.RLock()  # orders a channel's removal and its next subscription
        self._channels: dict[bytes, _Channel] = {}
        self._spares: deque[tuple[str, bytes]] = deque()  # task ids with their channels
        self._spare_count = 0  # for the next command
        self._spares_added_at_ms = 0
        self._is_adding_spares = False
        self._left: deque[bytes] = deque()  # the channels that may have no listener
        self._due_count = 0  # how many of those the next sweep examines
        self._sweep_at_us = 0
        self._is_abandoned = False
        self._has_listened = False
        self._owner: weakref.ref[object] | None = None
        self._subscriber = connection.new_subscriber(reader=self._dispatch)

    @property
    def is_closed(self) -> bool:
        return self._is_abandoned or self._subscriber.is_closed

    def close(self) -> None:
        self._subscriber.close()

    def close_with(self, owner: object) -> None:
        """Closes the subscription when its owner is garbage collected."""
        self._owner = weakref.ref(owner, lambda _: self.close())

    def listen(
        self, inbox: Inbox, names: Iterable[bytes], name_of: Callable[[str], bytes] | None = None
    ) -> bool:
        """Waits until the inbox gets every message of these channels. Call `leave` in any case.

        Args:
            inbox: belongs to this subscription only.
            names: the channels.
            name_of: returns the channel of a task id. With this, spare ids may be added.

        Returns:
            False if the subscription has just closed itself.

        Raises:
            redis.ConnectionError: no node has served for `retry_timeout`.
            redis.ResponseError: a node has rejected the subscription.
        """
        with self._lock:
            if self._is_abandoned:
                return False
            channels = {name: self._channels.setdefault(name, _Channel()) for name in names}
            for channel in channels.values():
                channel.inboxes.add(inbox)
            self._has_listened = True
        if all(each.is_active for each in channels.values()):
            return True
        if name_of is None or self._spares or self._is_adding_spares:
            self._subscribe(channels)
        else:
            self._subscribe_with_spares(channels, name_of)
        return True

    def leave(self, inbox: Inbox, names: Iterable[bytes]) -> None:
        """Never blocks, because finalizers call it."""
        for name in names:
            inbox.missed.discard(name)
            if (channel := self._channels.get(name)) is not None:
                channel.inboxes.discard(inbox)
                self._left.append(name)

    def take_spare_id(self) -> str | None:
        """Returns a new task id whose channel is active for the moment, if there is one."""
        if self._has_fresh_spares and not self.is_closed:
            with suppress(IndexError):
                task_id, name = self._spares.popleft()
                self._left.append(name)
                return task_id
        return None

    @property
    def _has_fresh_spares(self) -> bool:
        return 0 <= wall_clock_ms() - self._spares_added_at_ms < SPARE_LIFE_MS

    def _subscribe_with_spares(
        self, channels: dict[bytes, _Channel], name_of: Callable[[str], bytes]
    ) -> None:
        ids = [str(uuid4()) for _ in range(self._spare_count)]
        spares = {name_of(each): _Channel() for each in ids}
        self._is_adding_spares = True
        try:
            self._channels.update(spares)
            self._subscribe(channels | spares)
        except BaseException:
            self._left.extend(spares)
            raise
        else:
            self._spare_count = min(MAX_SPARES, 2 * len(ids) + 1)
            self._spares_added_at_ms = wall_clock_ms()
            self._spares.extend(zip(ids, spares, strict=True))
        finally:
            self._is_adding_spares = False

    def _subscribe(self, channels: dict[bytes, _Channel]) -> None:
        for names in _in_commands(list(channels)):
            try:
                request = self._subscriber.submit([b"SUBSCRIBE", *names], STALLED_S)
                if request.failure is not None:
                    raise request.failure
            except ClerkError as error:
                raise self._connection.error_for(error) from None
            if request.refusal is not None:
                raise parse_error(str(request.refusal))
            for name in names:
                if request.is_done:
                    channels[name].is_active = True
                else:  # the subscriber's thread has stalled
                    channels[name].note_gap(name)

    # ------------------------------------------------------------------ the subscriber's thread

    def _dispatch(self, core: SubscriberCore) -> None:
        while core.has_unread:
            item: Any = core.take()
            if not isinstance(item, list):  # a gap or an error
                for name, each in self._channels.copy().items():
                    each.note_gap(name)
            elif item[0] == b"message" and (channel := self._channels.get(item[1])):
                for inbox in tuple(channel.inboxes):
                    inbox.put(item[1], item[2])
        if (now_us := monotonic_us()) >= self._sweep_at_us:
            self._sweep_at_us = now_us + SWEEP_US
            self._sweep()
        if self._has_listened and not core.is_receiving:
            self._close_if_unused()

    def _close_if_unused(self) -> None:
        """Spare ids alone are no reason to look for another node, or to report an outage."""
        with self._lock:
            if not any(each.inboxes for each in self._channels.copy().values()):
                self._is_abandoned = True
                self.close()

    def _sweep(self) -> None:
        """Drops the channels that have had no listener since the last sweep."""
        if self._spares and not self._has_fresh_spares:
            self._spare_count = 0
            with suppress(IndexError):
                while True:
                    self._left.append(self._spares.popleft()[1])
        with self._lock:
            due = {self._left.popleft() for _ in range(self._due_count)} & self._channels.keys()
            self._due_count = len(self._left)
            unused = [name for name in due if not self._channels[name].inboxes]
            for name in unused:
                del self._channels[name]
            for names in _in_commands(unused):
                self._subscriber.submit([b"UNSUBSCRIBE", *names])


def _in_commands(names: list[bytes]) -> list[list[bytes]]:
    size = MAX_NAMES_PER_REQUEST
    return [names[start : start + size] for start in range(0, len(names), size)]
