"""Receives Celery's messages in such a way that a consumer crash cannot lose a message.

kombu, Celery's messaging library, pops a message with `BRPOP`, and records it as unacknowledged
with a second write. Here the channel only waits until `BRPOP` would succeed. It then takes and
records the message in one script.

Each delivery gets a new delivery tag. So a consumer that was presumed dead cannot acknowledge or
requeue the copy that another consumer is working on.
"""

# The base classes have no types, and are meant to be changed by these private methods.
# mypy: allow-subclassing-any
# ruff: noqa: ANN401

import math
import sys
import time
import uuid
from contextlib import suppress
from datetime import datetime
from functools import cached_property, partial
from queue import Empty
from typing import Any

import redis
from celery import signals
from celery.worker import state as worker_state
from kombu.transport import redis as kombu_redis
from kombu.transport import virtual
from kombu.utils.json import loads

from quorate.celery.leases import LeaseKeeper
from quorate.celery.prefork import wait_for_acknowledgements
from quorate.celery.unacked import MALFORMED, NO_TICKET, UnackedMessages, log
from quorate.client.core.errors import OutcomeUnknownError
from quorate.client.redis_py.errors import RedisNotExecutedError
from quorate.client.redis_py.pools import RETRY_TIMEOUT_S

NO_ROOM_PAUSE_S = 1.0
"""How long a consumer takes nothing after a full cluster had no room to record a message."""
NO_ROOM_WARNING_INTERVAL_S = 60.0


class _Deliveries(kombu_redis.QoS):
    """The messages that a channel has delivered. Each has a lease until it is settled."""

    def __init__(self, channel: Any, *arguments: Any, **options: Any) -> None:
        super().__init__(channel, *arguments, **options)
        self.backlog = 0
        """How many messages the last take has left in its list."""
        self._keeper: LeaseKeeper | None = None

    @cached_property
    def unacked(self) -> UnackedMessages:
        return UnackedMessages(self.channel, self.channel.pool_options())

    def start_keeper(self) -> LeaseKeeper:
        """Starts the thread, unless it is running. A channel that only publishes needs none."""
        if self._keeper is None:
            # With a timeout, the thread can also stop during an outage.
            options = self.channel.pool_options() | {"retry_timeout": RETRY_TIMEOUT_S}
            self._keeper = LeaseKeeper(
                partial(UnackedMessages, self.channel, options),
                timeout_s=self.visibility_timeout,
                now_s=self.unacked.now_s(),
            )
        return self._keeper

    def close(self) -> None:
        if self._keeper is not None:
            self._keeper.stop()
            self.unacked.close()

    def take(self, queues: list[str], ticket: int) -> tuple[dict[str, Any], str]:
        """Returns the next message and its queue, or raises `Empty`."""
        keeper = self.start_keeper()
        tag, due_s = str(uuid.uuid4()), keeper.first_due_s
        keeper.hold(tag, due_s=due_s)  # a busy greenlet may keep this one from reading the reply
        try:
            record, self.backlog = self.unacked.take(queues, tag, due_s, ticket)
        finally:
            keeper.release(tag)
        if record is None:
            raise Empty
        try:
            message, _, queue = loads(record)
            message["properties"]["delivery_tag"] = tag
            headers = self.channel.Message(message, channel=self.channel).headers
        except MALFORMED:  # it would stop one worker after another
            log.exception("dropping a malformed message: %.1000r", record)
            self.unacked.remove(tag)
            raise Empty from None
        keeper.hold(tag, due_s=due_s, eta_s=_eta_s(headers))
        return message, queue

    def append(self, message: Any, delivery_tag: str) -> None:
        keeper = self.start_keeper()
        if keeper.is_held(delivery_tag):
            virtual.QoS.append(self, message, delivery_tag)
            return
        # kombu has received it, as a broadcast or with a plain pop. This may be the only copy.
        while not keeper.is_held(delivery_tag):
            with suppress(RedisNotExecutedError, OutcomeUnknownError):
                super().append(message, delivery_tag)
                keeper.hold(delivery_tag)

    def ack(self, delivery_tag: str) -> None:
        try:
            self.unacked.remove(delivery_tag)
        finally:
            self._forget(delivery_tag)

    def reject(self, delivery_tag: str, requeue: bool = False) -> None:  # noqa: FBT001, FBT002
        if requeue:
            self._requeue([delivery_tag], to_back=True)
        else:
            self.ack(delivery_tag)

    def restore_unacked(self, client: Any = None) -> None:  # noqa: ARG002
        wait_for_acknowledgements()
        self._flush()
        self._requeue([*reversed(self._delivered)], to_back=False)
        self._flush()

    def restore_visible(self, *_: Any, **__: Any) -> None:
        """Does nothing. kombu's sweep would redeliver running tasks after an outage."""

    def _requeue(self, tags: list[str], *, to_back: bool) -> None:
        try:
            self.unacked.requeue(tags, to_back=to_back)
        finally:
            for tag in tags:
                self._forget(tag)

    def _forget(self, tag: str) -> None:
        """Ends a delivery. If its record is still there, the lease expires."""
        self.start_keeper().release(tag)
        if tag in self._delivered:
            virtual.QoS.ack(self, tag)


def _eta_s(headers: Any) -> float:
    """Returns the Unix time before which Celery will not run a task, or 0."""
    try:
        return datetime.fromisoformat(headers["eta"]).timestamp()
    except MALFORMED:
        return 0.0


def _release_aborted_task(task_id: str, **_: object) -> None:
    """Lets the lease expire after an exception such as `asyncio.CancelledError`.

    In the threads and gevent pools, Celery neither acknowledges nor rejects such a task.
    """
    if isinstance(sys.exception(), Exception | None):
        return
    if (request := worker_state.requests.get(task_id)) is not None:
        message = request.message
        if isinstance(deliveries := getattr(message.channel, "qos", None), _Deliveries):
            deliveries.start_keeper().release(message.delivery_tag)


signals.task_postrun.connect(_release_aborted_task)


class ConsumingChannel(kombu_redis.Channel):
    """Replaces `BRPOP` while any consumer acknowledges. Needs `BlockingOnceConnection`s."""

    QoS = _Deliveries
    _in_poll: Any

    def __init__(self, *arguments: Any, **options: Any) -> None:
        self._acknowledged_queues: set[str] = set()
        self._awaits_ticket = False  # whether the current poll is a wait, and not kombu's `BRPOP`
        self._has_oversized_message = False
        self._paused_until = self._warned_at = -math.inf
        super().__init__(*arguments, **options)

    def pool_options(self) -> dict[str, Any]:
        """Returns the options for another pool of connections."""
        options: dict[str, Any] = self._connparams()
        return options

    def basic_consume(self, queue: str, no_ack: bool, *arguments: Any, **options: Any) -> Any:  # noqa: FBT001
        if no_ack or not self.ack_emulation:
            self._acknowledged_queues.discard(queue)
        else:
            self._acknowledged_queues.add(queue)
            self.qos.start_keeper()  # an idle worker also redelivers the tasks of dead workers
        return super().basic_consume(queue, no_ack, *arguments, **options)

    def close(self) -> None:
        try:
            super().close()
        finally:
            if isinstance(self._qos, _Deliveries):
                self._qos.close()

    def _queues_in_order(self) -> list[str]:
        return list(self._queue_cycle.consume(len(self.active_queues)))

    def _brpop_start(self, timeout: float | None = None) -> None:
        queues = self._queues_in_order()
        is_oversized, self._has_oversized_message = self._has_oversized_message, False
        self._awaits_ticket = not (is_oversized or self._acknowledged_queues.isdisjoint(queues))
        if not self._awaits_ticket:
            super()._brpop_start(timeout)
            return
        self._brpop_sent_at = None  # or kombu would disconnect during an outage
        self._in_poll = connection = self.client.connection
        if (pause_s := self._paused_until - time.monotonic()) > 0:
            # The end of this wait wakes kombu's loop.
            connection.request_ticket("BRPOP", self.qos.unacked.unused_list(queues[0]), pause_s)
        elif self.qos.backlog:
            connection.add_reply(NO_TICKET)
        else:
            lists = self.qos.unacked.lists_of(queues)
            connection.request_ticket("BRPOP", *lists, timeout or self.brpop_timeout or 0)

    def _brpop_read(self, **options: Any) -> Any:
        if not self._awaits_ticket:
            return super()._brpop_read(**options)
        self._in_poll = None
        ticket, queues = self.client.connection.read_response(), self._queues_in_order()
        if not ticket or not queues or self._closing:
            raise Empty
        try:
            message, queue = self.qos.take(queues, ticket)
        except redis.exceptions.OutOfMemoryError:
            self._pause()
            raise Empty from None
        except redis.ResponseError as error:
            if "memory exceeds maximum allowed for a script" not in str(error):
                raise
            log.warning("a task is too large to be taken atomically: raise maxmemory")
            self._has_oversized_message = True  # it would block its queue for ever
            raise Empty from None
        self._queue_cycle.rotate(queue)
        self._deliver_taken(message, queue)
        return True

    def _deliver_taken(self, message: dict[str, Any], queue: str) -> None:
        tag = message["properties"]["delivery_tag"]
        if queue not in self.active_queues:  # another greenlet has cancelled the consumer
            self.qos.reject(tag, requeue=True)
            return
        if queue not in self._acknowledged_queues:
            self.qos.ack(tag)
        self.connection._deliver(message, queue)  # noqa: SLF001

    def _pause(self) -> None:
        now = time.monotonic()
        self._paused_until = now + NO_ROOM_PAUSE_S
        if now - self._warned_at >= NO_ROOM_WARNING_INTERVAL_S:
            self._warned_at = now
            log.warning(
                "the cluster is full, so further tasks stay in their queues until workers have "
                "finished some: raise maxmemory"
            )
