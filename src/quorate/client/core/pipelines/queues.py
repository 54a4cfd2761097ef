"""Decides when a link's writes start, which share a batch, and which are rejected.

All of the link's rules about overload are here. They cannot cause a duplicate or a wrong outcome,
because they choose only among writes that were certainly not executed.

**Overload.** Each queue limits its batches and its work in flight, and rejects the writes that
would not be answered in time (`protocol.overload`).

**Outages.** A write is *withheld* while sending it would only put it in doubt
(`ServerConnections.may_risk`). Retries and put-backs are never withheld. After a failure, put-backs
get a batch of their own.

**Slow writes** must not starve quick ones, such as lock renewals. The link cannot tell them apart,
so it sends a new batch as `QUICK`, and the node returns the batch if it contains slow writes. These
move to a second queue, which has its own batches in flight. A slow write is sent alone, with
`NOWAIT`. For a second, further calls of the same scripts join that queue directly. A long run that
turns out to be slow would hold that queue for seconds, so such runs have a third one.
"""

import random
from collections import OrderedDict
from typing import Final

from quorate.client.core.engine.connections import ServerConnections
from quorate.client.core.pipelines.errors import OverloadedError
from quorate.client.core.pipelines.requests import (
    FEW_SCRIPTS,
    IN_SESSION,
    LinkCalls,
    LinkRequest,
)
from quorate.client.core.pipelines.runs import SCRIPT_WORK, BatchRoom, script_of
from quorate.client.core.pipelines.stages import LinkStage
from quorate.protocol.overload import SLOW_RETRY_US, UNLIMITED, Cost, WriteWindow

MAX_BATCHES: Final = 4
"""The maximum number of batches in flight from one queue. With more, writes wait for each other
less often. With fewer, the nodes do less work.
"""
NO_ROOM_PAUSE_US = 250_000
"""The retry delay when the cluster has no room for a new session, or for a put-back element."""
MIN_WORK: Final = 2 * SCRIPT_WORK
"""This much `BatchRoom.work` may always be in flight."""
MAX_EXPECTED_SILENCE_US: Final = 1_000_000
"""Under overload, the link waits up to this much longer before it suspects its node."""
_LONG_BATCH_US: Final = 100_000
"""A batch that takes longer holds up other writes, since they wait for its reply.

Slow writes are then sent one at a time, and quick ones in short runs (`LinkRequest.was_delayed`).
"""
_MAX_SLOW_SCRIPTS: Final = 64
_SLOW_SCRIPTS_US: Final = 1_000_000
"""The link then asks the node again, because a script may have become quick."""
_COSTS: Final = "".join(Cost)


class LinkQueue:
    """Writes that wait for a batch, and the totals of the batches that were formed from them."""

    def __init__(self, max_batches: int) -> None:
        self.max_batches = max_batches
        self.requests: OrderedDict[LinkRequest, None] = OrderedDict()
        self.window = WriteWindow(MIN_WORK)
        self.batches = 0
        self.work = 0

    def count(self, *, batches: int, work: int) -> None:
        self.batches += batches
        self.work += work


class LinkQueues:
    """Holds a link's writes that are `QUEUED` or `POSTPONED`."""

    def __init__(
        self, calls: LinkCalls, connections: ServerConnections, rng: random.Random, max_batches: int
    ) -> None:
        self._calls, self._connections, self._rng = calls, connections, rng
        self._quick, self._slow, self._long = LinkQueue(max_batches), LinkQueue(1), LinkQueue(1)
        self.all = [self._quick, self._slow, self._long]
        self._slow_scripts: set[tuple[bytes, int]] = set()
        self._slow_scripts_until = 0
        self.slow_retry_at: int | None = None
        self._postponed: list[LinkRequest] = []
        self.resume_at: int | None = None
        """Until this time, put-backs stay postponed and no session is opened."""

    def add_new(self, request: LinkRequest, now: int) -> None:
        if self._slow_scripts and now >= self._slow_scripts_until:
            self._slow_scripts.clear()
        scripts = self._slow_scripts
        request.is_slow = bool(scripts) and script_of(request.commands) in scripts
        self.add(request)

    def add(self, request: LinkRequest, *, is_first: bool = False) -> None:
        request.move_to(LinkStage.QUEUED)
        requests = self._queue_of(request).requests
        requests[request] = None
        if is_first:
            requests.move_to_end(request, last=False)

    def drop(self, request: LinkRequest) -> None:
        if request.stage == LinkStage.POSTPONED:
            self._postponed.remove(request)
        else:
            self._queue_of(request).requests.pop(request, None)
        request.move_to(LinkStage.IDLE)

    def postpone(self, request: LinkRequest, failure: str, now: int) -> None:
        request.move_to(LinkStage.POSTPONED)
        self._postponed.append(request)
        self.pause(failure, now)

    def pause(self, failure: str, now: int) -> None:
        self.resume_at = now + NO_ROOM_PAUSE_US
        self._connections.note_failure(self._connections.current_server or "", failure, now)

    def wake(self, now: int) -> None:
        if self.resume_at is not None and now >= self.resume_at:
            for request in self._postponed:
                self.add(request)
            self.resume_at, self._postponed = None, []
        if self.slow_retry_at is not None and now >= self.slow_retry_at:
            self.slow_retry_at = None

    def _queue_of(self, request: LinkRequest) -> LinkQueue:
        return self.slow_queue_of(request) if request.is_slow else self._quick

    def slow_queue_of(self, request: LinkRequest) -> LinkQueue:
        return self._long if request.max_scripts > FEW_SCRIPTS else self._slow

    # ------------------------------------------------------------------ when writes start

    def may_send(self, queue: LinkQueue) -> bool:
        return self.slow_retry_at is None or queue is self._quick

    def may_start(self, queue: LinkQueue, now: int) -> bool:
        """Whether to form a batch. If so, the queue starts with a write that is not withheld."""
        has_room = queue.batches < queue.max_batches and queue.work < queue.window.limit
        if not has_room or not self.may_send(queue):
            return False
        if not self._connections.is_recovering:
            return True
        put_backs = [each for each in queue.requests if each.is_put_back]
        for request in put_backs or queue.requests:
            if not self._is_withheld(request, now):
                queue.requests.move_to_end(request, last=False)
                return True
        return False

    def _is_withheld(self, request: LinkRequest, now: int) -> bool:
        if request.is_put_back:
            return False
        queued_at = request.progress_at
        may_risk = self._connections.may_risk(now, queued_at=queued_at, deadline=request.deadline)
        return not may_risk or any(each.batches for each in self.all)  # one may be about to be sent

    def take(self, queue: LinkQueue, now: int) -> tuple[list[LinkRequest], int]:
        """Returns the writes for a batch and their work, or none if the first one is rejected."""
        first, _ = queue.requests.popitem(last=False)
        if self._should_reject(first, queue, now):
            self._reject(first, now)
            return [], 0
        taken, work = [first], len(first.commands)  # a lone request is not examined
        if queue.requests and not (first.is_alone or first.is_slow):
            room = BatchRoom(first.max_scripts)
            if room.take_all(first.commands):
                work = self._fill(taken, room, queue, now)
        queue.count(batches=1, work=work)
        queue.window.note_sent(work, now, in_flight=queue.work)
        if first.deadline is not None:
            queue.window.note_timeout(first.deadline - first.progress_at)
        return taken, work

    def _fill(self, taken: list[LinkRequest], room: BatchRoom, queue: LinkQueue, now: int) -> int:
        """Adds queued requests to `taken`, and rejects the late ones. Returns the total work."""
        work, most = room.work, queue.window.limit - queue.work
        late: list[LinkRequest] = []
        is_recovering, is_put_back = self._connections.is_recovering, taken[0].is_put_back
        for each in queue.requests:
            if is_recovering and (each.is_put_back != is_put_back or self._is_withheld(each, now)):
                continue
            if self._should_reject(each, queue, now):
                late.append(each)
            elif (
                each.is_alone
                or each.batch_group is not taken[0].batch_group
                or work >= most
                or not room.take_request(each)
            ):
                break
            else:
                taken.append(each)
                work = room.work
        for request in taken[1:]:
            del queue.requests[request]
        for request in late:
            self._reject(request, now)
        return work

    # ------------------------------------------------------------------ overload

    def _should_reject(self, request: LinkRequest, queue: LinkQueue, now: int) -> bool:
        window = queue.window
        if not window.needed_us or not queue.requests:
            return False
        if request.deadline is None or request.is_put_back or request.ticket is None:
            return False
        deadline = request.deadline
        if request.follows_write and deadline - now > window.round_us:
            return False  # worth the risk, or the earlier writes were of no use
        newest_at = next(reversed(queue.requests)).progress_at
        return window.should_reject(
            now, queued_at=request.progress_at, deadline=deadline, newest_at=newest_at
        )

    def _reject(self, request: LinkRequest, now: int) -> None:
        self._calls.end(request, now, self._rejection_of(request))
        self.drop(request)

    def rejection_at_deadline(self, request: LinkRequest, now: int) -> OverloadedError | None:
        """Returns the error for a write that has spent its time waiting for other writes."""
        is_queued = request.stage == LinkStage.QUEUED and request.repeat is IN_SESSION
        is_rejected = is_queued and self._queue_of(request).window.is_overloaded(now)
        return self._rejection_of(request) if is_rejected else None

    def _rejection_of(self, request: LinkRequest) -> OverloadedError:
        room = BatchRoom(request.max_scripts)
        room.take_all(request.commands)
        self._queue_of(request).window.note_rejected(1 if request.is_slow else room.work)
        return OverloadedError()

    def note_sent(self, queue: LinkQueue, now: int) -> None:
        if needed_us := queue.window.needed_us:  # another node would be no faster
            self._connections.expect_silence(now + min(needed_us, MAX_EXPECTED_SILENCE_US))

    def note_delays(
        self, queue: LinkQueue, requests: list[LinkRequest], started_at: int, now: int
    ) -> None:
        """Records how long a batch and its requests have waited for the reply that has arrived."""
        if queue is self._slow:
            queue.max_batches = 1 if now - started_at > _LONG_BATCH_US else self._quick.max_batches
        if queue.window.limit < UNLIMITED:
            for request in requests:
                request.was_delayed |= now - request.progress_at > _LONG_BATCH_US

    # ------------------------------------------------------------------ slow writes

    def option_for(self, queue: LinkQueue, *, is_retry: bool) -> bytes:
        return b"QUICK" if queue is self._quick and not is_retry else b"NOWAIT"

    def sort_out(
        self, queue: LinkQueue, requests: list[LinkRequest], costs: str, now: int
    ) -> list[tuple[LinkRequest, bool]]:
        """Returns the requests that leave a returned batch, and whether each is queued first.

        `costs` is the last word of `SLOW_WRITE`, which may list the `Cost` of each command.
        """
        has_costs = not costs.strip(_COSTS)
        if len(requests) == 1:
            is_new = has_costs and Cost.SLOW not in costs  # it need not wait behind a flood
            self._mark_slow(requests[0], now, is_known=costs == Cost.SLOW)
            return [(requests[0], is_new or queue is not self._quick)]
        leaving, end = [], 0
        for request in requests:
            begin, end = end, end + len(request.commands)
            if has_costs and (own := costs[begin:end].strip(Cost.QUICK)):
                request.is_alone = True
                if Cost.SLOW in own:
                    self._mark_slow(request, now, is_known=True)
                leaving.append((request, not request.is_slow))
        return leaving

    def note_returned(self, queue: LinkQueue, costs: str, now: int) -> None:
        if costs.strip(_COSTS):  # the node is holding slow writes back
            self.slow_retry_at = now + self._rng.randint(SLOW_RETRY_US // 2, SLOW_RETRY_US)
        queue.window.note_returned(now, in_flight=queue.work)

    def _mark_slow(self, request: LinkRequest, now: int, *, is_known: bool) -> None:
        """Assigns a request to the slow queue. Unless `is_known`, it may only have been new."""
        request.is_slow = True
        has_room = len(self._slow_scripts) < _MAX_SLOW_SCRIPTS
        if is_known and has_room and (script := script_of(request.commands)) is not None:
            if not self._slow_scripts:
                self._slow_scripts_until = now + _SLOW_SCRIPTS_US
            self._slow_scripts.add(script)
