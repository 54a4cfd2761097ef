"""Tracks a channel's messages from their take until they are settled: acknowledged or rejected.

Each delivery gets a new delivery tag. So a consumer that was presumed dead cannot acknowledge or
requeue the copy that another consumer is working on.
"""

# The base classes have no types, and are meant to be changed by these private methods.
# mypy: allow-subclassing-any
# ruff: noqa: ANN401

import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from datetime import datetime
from enum import Enum, auto
from functools import cached_property, partial
from typing import Any, NamedTuple

import redis
from celery import signals
from kombu.transport import redis as kombu_redis
from kombu.transport import virtual
from kombu.utils import scheduling
from kombu.utils.compat import detect_environment

from quorate.celery.acknowledgements import LateAcknowledgements
from quorate.celery.batches import Batches, BatchSize
from quorate.celery.leases import LeaseKeeper
from quorate.celery.lost import report_invalid
from quorate.celery.options import this_process
from quorate.celery.prefork import wait_for_acknowledgements
from quorate.celery.records import MalformedError, decode_for_delivery, read_task_id
from quorate.celery.shared import SENDERS_TAG, log
from quorate.celery.unacked import Take, UnackedMessages, compact_json
from quorate.client.redis_py.pools import RETRY_TIMEOUT_S

_TAKES_TURNS = {
    scheduling.round_robin_cycle: True,
    scheduling.priority_cycle: False,
    scheduling.sorted_cycle: False,
}
"""The values of `queue_order_strategy` that a batch can follow."""
_STARTED = ".started"
"""Ends the tag of a running task without `acks_late` (see `lost`)."""


class Stage(Enum):
    """Decides what settling a delivery does to its record."""

    TAKEN = auto()  # removes it at once
    LATE = auto()  # removes it with a later batch, because its task has `acks_late`
    POPPED = auto()  # removes it at once; kombu has received it, so it cannot be rerouted
    LOST = auto()  # moves it to the dead-letter list, because it comes from a lost queue
    STARTING = auto()  # nothing: the record belongs to a `RUNNING` delivery, or is gone
    RUNNING = auto()  # `finish` removes it, or moves it to its lost queue


class _Delivery(NamedTuple):
    stage: Stage
    unrecorded: bytes | None = None
    """The record, if it is not in `unacked`. Only while `POPPED` or `STARTING`."""
    is_unsent: Callable[[], bool] = lambda: False
    """While `STARTING`: whether the task certainly has not started, and may be requeued."""
    is_accepted: Callable[[], bool] = lambda: True
    """While `STARTING`: whether the pool has reported the start, so that `finish` will follow."""


class Deliveries(kombu_redis.QoS):
    """The messages that a channel has taken. Each has a lease until its record is gone.

    Each tag has one stage until it is settled. It begins as `TAKEN`, `POPPED` or `LOST`. A start
    makes it `STARTING`, and adds a `RUNNING` tag for the marked record. These two end separately,
    because Celery's acknowledgement and the task's end come in any order, and from any thread.
    """

    def __init__(self, channel: Any, *arguments: Any, **options: Any) -> None:
        super().__init__(channel, *arguments, **options)
        self.batches = Batches()
        self.undelivered: deque[tuple[dict[str, Any], str]] = deque()
        """The rest of the last batch, with the queue of each message."""
        self._by_tag: dict[str, _Delivery] = {}
        self._is_closed = False
        self._late: LateAcknowledgements | None = None
        self._keeper: LeaseKeeper | None = None

    @cached_property
    def unacked(self) -> UnackedMessages:
        return UnackedMessages(self.channel, self.channel.pool_options())

    @property
    def worker(self) -> Any:
        """Celery's `Consumer`, if it gets its tasks from this channel, or else None."""
        consumer = getattr(this_process.worker, "consumer", None)
        tasks = getattr(consumer, "task_consumer", None)
        return consumer if tasks and tasks.channel is self.channel else None

    def start_keeper(self) -> LeaseKeeper:
        """Starts the thread, unless it is running. A channel that only publishes needs none."""
        if self._keeper is None:
            # With a timeout, the thread can also stop during an outage.
            options = self.channel.pool_options() | {"retry_timeout": RETRY_TIMEOUT_S}
            connect = partial(UnackedMessages, self.channel, options)
            configured, worker = self.channel.connection.client.transport_options, self.worker
            self._keeper = LeaseKeeper(
                self.unacked,
                connect,
                timeout_s=self.visibility_timeout,
                is_default="visibility_timeout" not in configured,
                is_prefork=bool(worker and worker.hub and worker.pool.uses_semaphore),
            )
        return self._keeper

    def stage_of(self, tag: str) -> Stage | None:
        """Returns None if the delivery is settled."""
        return delivery.stage if (delivery := self._by_tag.get(tag)) else None

    def is_redelivered(self, message: Any) -> bool:
        """Whether this consumer was presumed dead, so that it must not start the message's task."""
        return self.start_keeper().is_redelivered(message.delivery_tag, self.unacked)

    def note_request(self, request: Any, consumer: Any) -> None:
        """Learns how a worker is going to run a delivered task."""
        self.batches.worker = consumer
        self.batches.requests.add(request)
        self._late = self._late or LateAcknowledgements(
            partial(UnackedMessages, self.channel, self.channel.pool_options()), self.start_keeper()
        )
        # eventlet makes the thread a greenlet, which the next task could block.
        may_wait = request.task.acks_late and detect_environment() != "eventlet"
        if may_wait and self.stage_of(tag := request.message.delivery_tag) is Stage.TAKEN:
            self._by_tag[tag] = _Delivery(Stage.LATE)

    def dismiss_loss(self, tag: str) -> None:
        """Keeps a message from a lost queue out of the dead letters, because its task had ended."""
        self._by_tag[tag] = _Delivery(Stage.TAKEN)

    def close(self) -> None:
        try:
            self._stop_deferring()
        finally:
            self._is_closed = True
            self._stop_unless_needed()

    def _stop_unless_needed(self) -> None:
        """A running task outlives its channel if Celery restarts the worker's consumer."""
        keeper = self._keeper if self._is_closed else None
        if keeper and Stage.RUNNING not in map(self.stage_of, self._by_tag.copy()):
            keeper.stop()
            self.unacked.close()

    # ------------------------------------------------------------------ taking

    def take(self, queues: list[str], strategy: type, ticket: int) -> None:
        """Adds the next messages, if there are any, to `undelivered`."""
        size = self.batches.next_size(self.can_consume_max_estimate())
        mark = self.start_keeper().tag_mark
        if size.most > 1 and strategy in _TAKES_TURNS:
            with suppress(redis.ResponseError):  # a single message may still fit into memory
                self._take(Take(queues, size, mark, takes_turns=_TAKES_TURNS[strategy]), ticket)
                return
        count = min(size.most, 1)
        self._take(Take(queues, BatchSize(count, count), mark, takes_turns=False), ticket)

    def _take(self, take: Take, ticket: int) -> None:
        keeper, late = self.start_keeper(), self._late
        due_s, finished = keeper.first_due_s, late.begin_sending() if late else []
        for tag in take.tags:  # a busy greenlet may keep this one from reading the reply
            keeper.hold(tag, due_s=due_s)
        started_at = time.monotonic()
        try:
            taken = self.unacked.take(take, due_s=due_s, ticket=ticket, finished=finished)
        finally:
            for tag in take.tags:
                keeper.release(tag)
        if late and taken.has_removed:
            late.forget(finished)
        took_s = time.monotonic() - started_at
        self.batches.note_take(taken=len(taken.records), left=taken.backlog, took_s=took_s)
        records = {tag: each for tag, each in zip(take.tags, taken.records, strict=False) if each}
        try:
            messages = {tag: self._decode(tag, record) for tag, record in records.items()}
        except Exception:  # a bug, so another consumer may succeed
            self.unacked.requeue([*reversed(records)], to_back=False)
            raise
        for tag, decoded in messages.items():
            if decoded is not None:
                keeper.hold(tag, due_s=due_s, eta_s=_eta_s(decoded[0].get("headers")))
                self.undelivered.append(decoded)

    def _decode(self, tag: str, record: bytes) -> tuple[dict[str, Any], str] | None:
        """Returns a taken message and its queue, or None if the message is malformed."""
        try:
            message, _, queue = decode_for_delivery(record, self.channel.codecs)
        except MalformedError as error:
            if self.worker:
                report_invalid(self.worker.app, read_task_id(record), str(error))
            self.unacked.set_aside(tag, f"a malformed message ({error})", record)
            return None
        properties = message["properties"]
        properties[SENDERS_TAG], properties["delivery_tag"] = properties.get("delivery_tag"), tag
        self.channel.Message(message, channel=self.channel)  # later, nothing would return it
        is_lost = queue and queue.endswith(self.unacked.lost_suffix)
        self._by_tag[tag] = _Delivery(Stage.LOST if is_lost else Stage.TAKEN)
        return message, (queue or "").removesuffix(self.unacked.lost_suffix)

    def append(self, message: Any, delivery_tag: str) -> None:
        keeper = self.start_keeper()
        if not keeper.is_held(delivery_tag):  # kombu has received it, by broadcast or plain pop
            self._by_tag[delivery_tag] = _Delivery(Stage.POPPED)
            record = _record_of(message)
            try:
                self.unacked.add(delivery_tag, record, due_s=keeper.first_due_s)
            except redis.ResponseError as error:  # this may be the only copy
                log.warning("cannot record a task, so a worker crash would lose it: %s", error)
                self._by_tag[delivery_tag] = _Delivery(Stage.POPPED, record)
            keeper.hold(delivery_tag, is_shared=True)
        virtual.QoS.append(self, message, delivery_tag)

    # ------------------------------------------------------------------ running

    def start(self, starts: dict[Any, Callable[[], bool]]) -> list[Any]:
        """Returns the requests that must not start. The others start only once, unless `acks_late`.

        Args:
            starts: for each request, whether it certainly has not started yet, and may be requeued.
        """
        marks = self.mark([each.message.delivery_tag for each in starts if _starts_once(each)])
        return [each for each in starts if not self._start(each, starts[each], marks)]

    def mark(self, tags: list[str]) -> dict[str, Any]:
        """Marks records as started until `finish`. Returns the replies of `mark_started`."""
        keeper = self.start_keeper()
        due_s, tags = keeper.first_due_s, [t for t in tags if self.stage_of(t) is not Stage.POPPED]
        marks = self.unacked.mark_started(tags, _STARTED, due_s=due_s) if tags else {}
        for tag, reply in marks.items():
            if reply == 1:
                keeper.hold(tag + _STARTED, due_s=due_s)
                keeper.release(tag)
                self._by_tag[tag + _STARTED] = _Delivery(Stage.RUNNING)
                self._by_tag[tag] = _Delivery(Stage.STARTING)
        return marks

    def _start(self, request: Any, is_unsent: Callable[[], bool], marks: dict[str, Any]) -> bool:
        message = request.message
        if not _starts_once(request):
            return not self.is_redelivered(message)
        tag, record = message.delivery_tag, None
        if isinstance(is_marked := marks.get(tag), Exception):
            log.warning("a worker crash would lose task %s silently: %s", request.id, is_marked)
            is_marked = None
        if is_marked is None and not self.is_redelivered(message):
            record = _record_of(message)
            self.unacked.remove([tag])  # Celery's acknowledgement would come after the start
            self.start_keeper().release(tag)
        elif not is_marked:
            return False
        self._by_tag[tag] = _Delivery(
            Stage.STARTING, record, is_unsent, is_accepted=lambda: bool(request.time_start)
        )
        return True

    def finish(self, tag: str, *, is_lost: bool, may_wait: bool) -> None:
        """Settles the record that `mark` has marked, if there is one."""
        if self.stage_of(started_tag := tag + _STARTED) is Stage.RUNNING:
            if may_wait and not is_lost and (late := self._late) and late.add(started_tag):
                self._settle(started_tag)
            else:
                self.reject(started_tag, requeue=is_lost)
            self._stop_unless_needed()

    # ------------------------------------------------------------------ settling

    def ack(self, delivery_tag: str) -> None:
        may_wait = self.stage_of(delivery_tag) is Stage.LATE
        if may_wait and (late := self._late) and late.add(delivery_tag):
            self._settle(delivery_tag)
        else:
            self.reject(delivery_tag)

    def reject(self, delivery_tag: str, requeue: bool = False) -> None:  # noqa: FBT001, FBT002
        if requeue:
            self._requeue([delivery_tag], to_back=True)
            return
        try:
            if (stage := self.stage_of(delivery_tag)) is Stage.LOST:
                self.unacked.set_aside(delivery_tag, "a task whose worker was lost")
            elif stage is not Stage.STARTING:
                self.unacked.remove([delivery_tag])
        finally:
            self._forget(delivery_tag)

    def keep_dead_letter(self, tag: str) -> None:
        is_marked = self.stage_of(tag + _STARTED) is Stage.RUNNING
        self.unacked.set_aside(tag + _STARTED if is_marked else tag, "a task whose child was lost")

    def return_undelivered(self) -> None:
        """Moves the rest of the last batch back to the front of its queues."""
        if tags := [message["properties"]["delivery_tag"] for message, _ in self.undelivered]:
            self.undelivered.clear()
            self._requeue(tags[::-1], to_back=False)

    def restore_unacked_once(self, *arguments: Any, **options: Any) -> None:
        """Also runs at the exit of a process that has not closed its channel."""
        try:
            self._stop_deferring()
            self.return_undelivered()
        finally:
            super().restore_unacked_once(*arguments, **options)

    def restore_unacked(self, client: Any = None) -> None:  # noqa: ARG002
        wait_for_acknowledgements()
        self._flush()
        self._requeue([*reversed(self._delivered)], to_back=False)
        self._flush()

    def restore_visible(self, *_: Any, **__: Any) -> None:
        """Does nothing. kombu's sweep would redeliver running tasks after an outage."""

    def _stop_deferring(self) -> None:
        late, self._late = self._late, None
        if late is not None:
            late.close(self.unacked)

    def _requeue(self, tags: list[str], *, to_back: bool) -> None:
        try:
            for tag in tags:
                if (delivery := self._by_tag.get(tag)) is None:
                    continue
                is_starting = delivery.stage is Stage.STARTING
                may_run_again = not is_starting or delivery.is_unsent()
                if is_starting and may_run_again:
                    due_s = self.start_keeper().first_due_s
                    self.unacked.unmark_started(tag, tag + _STARTED, due_s=due_s)
                if is_starting and not delivery.is_accepted():  # the pool abandons the task
                    self._forget(tag + _STARTED)
                if delivery.unrecorded and may_run_again:
                    self.unacked.requeue_unrecorded(delivery.unrecorded, to_back=to_back)
            self.unacked.requeue(tags, to_back=to_back)
        finally:
            for tag in tags:
                self._forget(tag)

    def _forget(self, tag: str) -> None:
        """Ends a delivery. If its record is still there, the lease expires."""
        self.start_keeper().release(tag)
        self._settle(tag)

    def _settle(self, tag: str) -> None:
        """Frees a message's place within the prefetch limit."""
        self._by_tag.pop(tag, None)
        if tag in self._delivered:
            virtual.QoS.ack(self, tag)


def deliveries_of(message: Any) -> Deliveries | None:
    """Returns None for a message from another transport."""
    deliveries = getattr(getattr(message, "channel", None), "qos", None)
    return deliveries if isinstance(deliveries, Deliveries) else None


def _starts_once(request: Any) -> bool:
    return not (request.task.acks_late or request.acknowledged)


def _record_of(message: Any) -> bytes:
    route = message.delivery_info
    return compact_json([message._raw, route["exchange"], route["routing_key"]])  # noqa: SLF001


def _eta_s(headers: Any) -> float:
    """Returns the Unix time before which Celery will not run a task, or 0."""
    try:
        return datetime.fromisoformat(headers["eta"]).timestamp()
    except LookupError, OverflowError, TypeError, ValueError:
        return 0.0


def _note_request(sender: Any, request: Any, **_: object) -> None:
    """A custom strategy may announce a request that has no message."""
    if deliveries := deliveries_of(getattr(request, "message", None)):
        deliveries.note_request(request, sender)


signals.task_received.connect(_note_request)
