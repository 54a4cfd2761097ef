"""The connection class that replaces redis-py's own in `quorate.Redis`, and a pool of them."""

from __future__ import annotations

import _thread
import os
import socket
import sys
import threading
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import redis

from quorate.client.core.errors import ClerkError, NotExecutedError
from quorate.client.core.pipelines.link import CommandLink
from quorate.client.core.pipelines.requests import RequestPlan, Words
from quorate.client.core.pipelines.waiting import blocking_command
from quorate.client.drivers.blocking import BlockingDriver, leave_call, run_call
from quorate.client.drivers.doorbell import Doorbell
from quorate.client.drivers.notices import log
from quorate.client.redis_py.connection import OnceConnection
from quorate.client.redis_py.copied_options import unpacked
from quorate.client.redis_py.pools import OncePool, take_clerk
from quorate.runtime.clock import monotonic_us

if TYPE_CHECKING:
    from quorate.client.drivers.subscribers import SubscriberThread

STALLED_S = 10.0
"""If the subscriber thread stalls for this long, `subscribe` returns without a confirmation."""


class _CallThread:
    """Runs a function in a thread, and lets other threads wait for it.

    `Thread` is unsuitable. Its `start` waits for the new thread, which a worker would pay for with
    each job, and after Ctrl-C its `join` treats a running thread as finished.
    """

    def __init__(self, function: Callable[[], None]) -> None:
        self._ended = threading.Event()
        self._process = os.getpid()

        def run() -> None:
            try:
                if self._process == os.getpid():  # a greenlet outlives a fork
                    function()
            finally:
                self._ended.set()

        _thread.start_new_thread(run, ())

    def wait(self, timeout_s: float | None = None) -> bool:
        """Waits for the function; returns whether it finished. False after a fork or at exit."""
        is_gone = self._process != os.getpid() or sys.is_finalizing()
        return not is_gone and self._ended.wait(timeout_s)


class BlockingOnceConnection(OnceConnection[BlockingDriver[CommandLink]]):
    """The blocking version of `OnceConnection`.

    An application may poll `_sock`, as kombu does. Blocking commands then wait in a background
    thread.
    """

    def __init__(self, **options: Any) -> None:
        super().__init__(BlockingDriver, None, **unpacked(options))
        self._subscriber: SubscriberThread | None = None
        self._is_in_use = False
        self._bell: Doorbell | None = None
        self._waiting: _CallThread | None = None  # set until the call's reply is read

    @property
    def is_connected(self) -> bool:
        return self._caller.has_links or self._subscriber is not None

    @property
    def _sock(self) -> socket.socket | None:
        """A socket that is readable while a reply or message is ready. It survives failovers."""
        return self._doorbell().socket if self._is_in_use else None

    def _doorbell(self) -> Doorbell:
        bell = self._bell = self._bell or Doorbell()
        return bell

    def connect(self) -> None:
        """Drops the previous user's unread replies. Connecting is deferred to the next call."""
        self._state.forget_failures()
        self._is_in_use = True
        if self._subscriber is None and self._waiting is None:
            self._replies.clear()
            if self._has_lost_subscriptions:
                self._subscribe_again()

    def disconnect(self, *_: Any, **__: Any) -> None:
        self._is_in_use = False
        self._note_disconnect()
        subscriber, self._subscriber = self._subscriber, None
        if subscriber is not None:
            subscriber.close()
        waiting, self._waiting = self._waiting, None
        if waiting is not None and waiting.wait():
            self._put_back_unread()
        self._caller.close()
        bell, self._bell = self._bell, None
        if bell is not None:
            bell.close()

    # ------------------------------------------------------------------ sending

    def send_command(self, *arguments: Any, **_: Any) -> None:
        self.send_packed_command(self.pack_command(*arguments))

    def send_packed_command(self, commands: list[Words], *_: Any, **__: Any) -> None:
        self._is_in_use = True
        if (waiting := self._waiting) is not None:
            self._finish_waiting(waiting)
        try:
            if self._is_for_subscriber(commands):
                if sys.is_finalizing():  # threads no longer run, and the subscriptions end anyway
                    return
                self._subscribe_again()
                if failure := self._present_subscriber().submit(commands[0], STALLED_S).failure:
                    raise failure
                return
            self._begin_call()
            call = self._state.call(commands, monotonic_us())
            if self._bell is not None and len(commands) == 1 and blocking_command(commands[0]):
                self._wait_in_thread(call, self._bell)
                return
            self._add_replies(commands, run_call(self._caller, call))
        except ClerkError as error:
            raise self.error_for(error) from None
        if self._bell is not None:
            self._bell.ring()

    def _present_subscriber(self) -> SubscriberThread:
        if self._subscriber is None or self._subscriber.is_closed:
            self._subscriber = self.new_subscriber(bell=self._doorbell())
        return self._subscriber

    def new_subscriber(self, **options: Any) -> SubscriberThread:
        """Starts a subscriber with this connection's nodes and login. The caller must close it."""
        from quorate.client.drivers import subscribers  # noqa: PLC0415 - most programs need none

        core = self._new_subscriptions()
        return subscribers.SubscriberThread(core, self.dialer, self.route.cluster, **options)

    def _subscribe_again(self) -> None:
        try:
            for callback in self._take_connect_callbacks():
                callback(self)
        except BaseException:
            self.disconnect()  # the next use tries again
            raise

    # ------------------------------------------------------------------ a call in a thread

    def request_ticket(self, *arguments: Any) -> None:
        """Starts to wait until a blocking command would find an element, without executing it.

        `read_response` returns the node's ticket, or a false value if the wait has found nothing.
        """
        command = blocking_command(self.pack_command(*arguments)[0])
        if command is None:
            raise ValueError(f"not a blocking command with a valid timeout: {arguments}")
        self._begin_call()
        self._wait_in_thread(self._state.await_ticket(command, monotonic_us()), self._doorbell())

    def add_reply(self, reply: object) -> None:
        """Makes a reply readable without asking a node, to wake a caller that polls `_sock`."""
        self._begin_call()
        self._replies.append(reply)
        self._doorbell().ring()

    def _wait_in_thread(self, call: RequestPlan[list[Any]], bell: Doorbell) -> None:
        def wait() -> None:
            try:
                self._replies += run_call(self._caller, call)
            except Exception as error:  # noqa: BLE001 - raised where the reply is read
                self._replies.append(error)
            bell.ring()

        self._waiting = _CallThread(wait)

    def _finish_waiting(self, waiting: _CallThread) -> None:
        try:
            waiting.wait()
        except BaseException:
            self.disconnect()  # as redis-py does, or the next command would get this reply
            raise
        self._waiting = None

    def _put_back_unread(self) -> None:
        reply = self._replies.pop() if self._replies else None
        if isinstance(reply, ClerkError) and not isinstance(reply, NotExecutedError):
            log.warning("a cancelled pop has an unknown outcome: %s", reply)
        elif reply is not None and not isinstance(reply, Exception):
            leave_call(self._caller)

    # ------------------------------------------------------------------ reading

    def can_read(self, timeout: float | None = 0) -> bool:
        if self._has_lost_subscriptions:
            self._subscribe_again()
        if (waiting := self._waiting) is not None:
            waiting.wait(timeout)
        subscriber = self._subscriber
        if subscriber is not None and not self._replies:
            return subscriber.wait(timeout) or self._has_ended_by_itself(subscriber)
        return bool(self._replies)

    def read_response(self, disable_decoding: bool = False, **options: Any) -> Any:
        if (waiting := self._waiting) is not None:
            self._finish_waiting(waiting)
        subscriber = self._subscriber
        if subscriber is not None and not self._replies:
            self._add_received(subscriber.take(None))
            if self._has_ended_by_itself(subscriber):
                self.disconnect()  # this read fails, and the next one subscribes again
            if not self._replies and not subscriber.is_closed:  # a gap without subscriptions
                return None
        if self._bell is not None:
            self._set_bell(self._bell, subscriber)
        reply = self._next_reply(disable_decoding=disable_decoding)
        handler = options.get("push_request") and isinstance(reply, list) and self._push_handler()
        return handler(reply) if handler else reply

    def _has_ended_by_itself(self, subscriber: SubscriberThread) -> bool:
        """Whether the subscriber's thread is gone because of an unexpected exception or a fork."""
        return subscriber.is_closed and subscriber is self._subscriber

    def _set_bell(self, bell: Doorbell, subscriber: SubscriberThread | None) -> None:
        """Keeps `_sock` readable only if more data follows the reply that is being read."""
        bell.clear()  # first, so that no ring from the subscriber's thread is lost
        if len(self._replies) > 1 or (subscriber is not None and subscriber.wait(0)):
            bell.ring()


class ConnectionPool(OncePool, redis.ConnectionPool):
    """A `redis.ConnectionPool` that makes even a plain `redis.Redis` work like `quorate.Redis`."""

    _connection_type = BlockingOnceConnection

    def close(self) -> None:
        """Disconnects, releases the fenced locks of its clients, and closes their feeds."""
        close_clerk(self)
        getattr(super(), "close", self.disconnect)()  # redis-py 5.0.0 has no `close`


def close_clerk(pool: object) -> None:
    if (clerk := take_clerk(pool)) is not None:
        clerk.close()
