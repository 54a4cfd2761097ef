"""Receives Celery's messages in such a way that a consumer crash cannot lose a message.

kombu, Celery's messaging library, pops a message with `BRPOP`, and records it as unacknowledged
with a second write. Here the channel only waits until `BRPOP` would succeed. It then takes and
records a batch of messages in one script.

The prefork pool gets a whole batch at once. In other pools, a delivery can last as long as a task,
and Celery handles acknowledgements and signals only between two turns of kombu's loop. So they get
one message in each turn.

kombu's `basic_get`, which workers do not use, still pops and records in two separate writes.
kombu's options `unacked_restore_*` and `unacked_mutex_*` have no effect.
"""

# The base classes have no types, and are meant to be changed by these private methods.
# mypy: allow-subclassing-any
# ruff: noqa: ANN401

import math
import time
from queue import Empty
from typing import Any

import redis
from kombu.transport import redis as kombu_redis

from quorate.celery.shared import NO_TICKET, exceeds_size_limit, log

NO_ROOM_PAUSE_S = 1.0
"""How long a consumer takes nothing after a full cluster had no room to record a message."""
NO_ROOM_WARNING_INTERVAL_S = 60.0
LOST_CHECK_INTERVAL_S = 1.0
"""How often the takes of a busy worker include the lost queues, which are nearly always empty."""
SLOT_CHECK_INTERVAL_S = 0.002
"""How often a pausing consumer looks for a free slot, if its pool does not wake kombu's loop."""


class ConsumingChannel(kombu_redis.Channel):
    """Replaces `BRPOP` while any consumer acknowledges. Needs `BlockingOnceConnection`s."""

    _in_poll: Any

    def __init__(self, *arguments: Any, **options: Any) -> None:
        self._acknowledged_queues: set[str] = set()
        self._awaits_ticket = False  # whether the current poll is a wait, and not kombu's `BRPOP`
        self._has_oversized_message = False
        self._paused_until = self._warned_at = self._wakes_at = self._checks_lost_at = -math.inf
        super().__init__(*arguments, **options)

    def QoS(self, channel: Any) -> Any:  # noqa: N802 - kombu expects a class
        from quorate.celery.deliveries import Deliveries  # noqa: PLC0415 - not for a sender

        return Deliveries(channel)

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

    def _basic_cancel(self, consumer_tag: str) -> None:
        super()._basic_cancel(consumer_tag)
        if self.ack_emulation:
            self._return_unwanted()

    def _return_unwanted(self) -> None:
        """Gives up the last batch if it has a message for a consumer that has been cancelled."""
        wanted = () if self._closing else self.active_queues
        if {queue for _, queue in self.qos.undelivered}.difference(wanted):
            self.qos.return_undelivered()

    def close(self) -> None:
        try:
            super().close()
        finally:
            if self._qos is not None and self.ack_emulation:
                self._qos.close()

    def _queues_in_order(self) -> list[str]:
        return list(self._queue_cycle.consume(len(self.active_queues)))

    def _lost_queues(self, queues: list[str]) -> list[str]:
        """Any other consumer than a worker would take a lost task for a new one (see `lost`)."""
        suffix = self.qos.unacked.lost_suffix
        return [each + suffix for each in queues] if self.qos.worker else []

    def _brpop_start(self, timeout: float | None = None) -> None:
        if not self.ack_emulation:  # kombu has replaced `Deliveries`
            super()._brpop_start(timeout)
        elif self.qos.undelivered:
            self._in_poll = self.client.connection
            self._in_poll.add_reply(NO_TICKET)
        elif pause_s := self.qos.batches.pause_s:
            self._await_slot(pause_s)
        else:
            self._await_message(timeout)

    def _await_slot(self, pause_s: float) -> None:
        """Makes kombu call `_brpop_start` again when a task has ended, or else after the pause."""
        worker, now = self.qos.batches.worker, time.monotonic()
        if not self.qos.batches.is_prefork:
            time.sleep(SLOT_CHECK_INTERVAL_S)
        elif now >= self._wakes_at:
            self._wakes_at = now + pause_s
            worker.hub.call_later(pause_s, lambda: None)  # it applies from the loop's next turn
        else:  # that timer or a result of the prefork pool will wake the loop
            return
        self._awaits_ticket, self._in_poll = True, self.client.connection
        self._in_poll.add_reply(None)

    def _await_message(self, timeout: float | None) -> None:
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
        elif self.qos.batches.backlog:
            connection.add_reply(NO_TICKET)
        else:
            lists = self.qos.unacked.lists_of(queues + self._lost_queues(queues))
            connection.request_ticket("BRPOP", *lists, timeout or self.brpop_timeout or 0)

    def _brpop_read(self, **options: Any) -> Any:
        if not self._awaits_ticket:
            return super()._brpop_read(**options)
        self._in_poll = None
        ticket, queues = self.client.connection.read_response(), self._queues_in_order()
        if not ticket or not queues or self._closing:
            raise Empty
        if not self.qos.undelivered:
            if (now := time.monotonic()) >= self._checks_lost_at:
                self._checks_lost_at = now + LOST_CHECK_INTERVAL_S
                queues = self._lost_queues(queues) + queues
            self._take(queues, ticket)
        if not self.qos.undelivered:
            self._checks_lost_at = -math.inf  # a lost task may have ended the wait
            raise Empty
        self._deliver_next()
        while self.qos.undelivered and self.qos.batches.is_prefork:
            self._deliver_next()
        return True

    def _deliver_next(self) -> None:
        message, queue = self.qos.undelivered.popleft()
        self._queue_cycle.rotate(queue)
        if queue not in self._acknowledged_queues:
            self.qos.ack(message["properties"]["delivery_tag"])
        self.connection._deliver(message, queue)  # noqa: SLF001

    def _take(self, queues: list[str], ticket: int) -> None:
        try:
            self.qos.take(queues, type(self._queue_cycle), ticket)
        except redis.exceptions.OutOfMemoryError:
            self._pause()
        except redis.ResponseError as error:
            if not exceeds_size_limit(error):
                raise
            log.warning("a task is too large to be taken atomically: raise maxmemory (%s)", error)
            self._has_oversized_message = True  # it would block its queue for ever
        self._return_unwanted()  # another greenlet may have run meanwhile

    def _pause(self) -> None:
        now = time.monotonic()
        self._paused_until = now + NO_ROOM_PAUSE_S
        if now - self._warned_at >= NO_ROOM_WARNING_INTERVAL_S:
            self._warned_at = now
            log.warning(
                "the cluster is full, so further tasks stay in their queues until workers have "
                "finished some: raise maxmemory"
            )
