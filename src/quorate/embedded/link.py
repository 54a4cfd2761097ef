"""Passes an application's calls to its embedded node, and delivers results and events back.

`NodeLink` needs only a running event loop and a `Node`, so the simulator uses it too. The link
outlives the `Node` object, which is replaced when the node is healed or rejoins its cluster.

Callbacks run outside the node's turn, each in its own task. While calls are stalled, the link logs
the likely reason. Timeout errors include that reason too.
"""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import logging
from collections import OrderedDict, deque
from collections.abc import Callable, Iterator
from functools import partial
from typing import TYPE_CHECKING, Final, cast

from quorate.client.core.errors import CommandError, OutcomeUnknownError
from quorate.embedded.errors import NodeStoppedError, describe_outcome, error_of
from quorate.kv.errors import RefusedError
from quorate.node.features.local_calls import CallEnding, LocalCall, LocalCalls
from quorate.node.node import Node
from quorate.runtime.clock import monotonic_us

if TYPE_CHECKING:
    from quorate.classes.machine import ClassMachine

MAX_LEADER_EVENTS: Final = 64
"""The maximum number of leader changes queued for a callback that is still running."""

RAISE_TIMEOUT_S: Final = 30.0
"""How long `raise_level` waits. A leader drops the request while it transfers its leadership."""

CHECK_PERIOD_S: Final = 2.0
"""The interval between stall checks. A call that is waiting in two consecutive checks is logged."""

CHECKS_PER_LINE: Final = 15
"""While calls stay stalled, the warning is repeated after this many checks."""

_log = logging.getLogger("quorate")


# ---------------------------------------------------------------------- callbacks


@contextlib.contextmanager
def logging_exceptions() -> Iterator[None]:
    """Logs and suppresses an exception from a callback."""
    try:
        yield
    except Exception:  # noqa: BLE001 - logged
        _log.exception("a callback has raised an exception; it still gets further events")


class EventListener:
    """Delivers events to one callback, in order and one at a time.

    Args:
        callback: a function. If it returns an awaitable, the listener awaits it.
        backlog: the maximum number of queued events. Beyond that, the oldest is dropped.
    """

    def __init__(self, callback: Callable[..., object], *, backlog: int) -> None:
        self.is_removed = False
        self._callback = callback
        self._events: deque[tuple[object, ...]] = deque(maxlen=backlog)
        self._task: asyncio.Task[None] | None = None

    def notify(self, *arguments: object) -> None:
        """Schedules the callback with these arguments."""
        self._events.append(arguments)
        if self._task is None or self._task.done():
            self._task = asyncio.get_running_loop().create_task(self._deliver())

    def remove(self) -> None:
        """Delivers no more events. Any thread may call it."""
        self.is_removed = True

    def cancel(self) -> None:
        """Drops the waiting events, and cancels the callback unless it is the caller."""
        self._events.clear()
        if self._task is not None and self._task is not asyncio.current_task():
            self._task.cancel()

    async def _deliver(self) -> None:
        await asyncio.sleep(0)  # a loop with eager tasks would run the callback within the turn
        while self._events and not self.is_removed:
            with logging_exceptions():
                result = self._callback(*self._events.popleft())
                if inspect.isawaitable(result):
                    await result


# ---------------------------------------------------------------------- the link


class _Attached:
    """The currently running node."""

    def __init__(self, node: Node, request_turn: Callable[[], None]) -> None:
        assert node.local is not None, "the node is embedded"
        self.node = node
        self.loop = asyncio.get_running_loop()
        self.calls: LocalCalls = node.local
        self.request_turn = request_turn
        self.wait_log = _WaitLog(node)


class NodeLink:
    """The application's interface to one node.

    Call its methods on the node's event loop. Any thread may read its attributes. The code that
    runs the node calls `open`, `attach`, `after_turn`, `detach` and `close`.
    """

    def __init__(self, node_id: int) -> None:
        self.node_id = node_id
        self.leader: int | None = None
        """The leader's id, or None if the node knows no leader or is not running."""
        self.changes = 0
        """Grows with each change of the state, once `watch_changes` was called."""
        self.is_quarantined = False
        """Whether the node was quarantined in its last turn."""
        self.is_open = False
        """Whether calls are accepted."""
        self.failure: BaseException | None = None
        """The error that has stopped the node."""
        self._why_closed = "is not running: use it within `with` or `async with`"
        self._attached: _Attached | None = None
        self._held: OrderedDict[LocalCall, None] = OrderedDict()  # while no node is attached
        self._interrupted: list[LocalCall] = []  # until it is known why the node has stopped
        self._watches_changes = False
        self._seen: tuple[object, int] = (None, 0)  # a machine and its `changes` counter
        self._leader_listeners: list[EventListener] = []
        self._change_listeners: list[EventListener] = []
        self._next_event: asyncio.Event | None = None
        self._awaits_idle = False
        self._level = 0  # the feature level, as of the last turn
        self._reason: str | None = None  # why calls wait, as of the last turn

    @property
    def node(self) -> Node | None:
        """The node, while one is attached."""
        attached = self._attached
        return None if attached is None else attached.node

    # ------------------------------------------------------------------ calls

    def add(self, call: LocalCall) -> None:
        """Starts a call. Its `waiter` is called when the call ends, unless it is withdrawn."""
        attached = self._attached
        if not self.is_open:
            call.ending = CallEnding.NOT_EXECUTED
            call.waiter()
        elif attached is None:
            self._held[call] = None
        else:
            attached.calls.add(call)
            attached.request_turn()

    def withdraw(self, call: LocalCall) -> None:
        """Ends a call immediately; see `LocalCalls.withdraw`."""
        if call.ending is not None:
            return
        if self._attached is None or call.number == 0:  # Ctrl-C may have come before `add`
            self._held.pop(call, None)
            call.ending = CallEnding.NOT_EXECUTED
        else:
            self._attached.calls.withdraw(call)
            self._attached.request_turn()  # queries may have waited behind it

    async def run(self, call: LocalCall, name: str, *, deadline: float | None) -> None:
        """Makes a call, and returns when it is answered. The deadline is in the loop's time.

        Raises:
            ClerkError: it was not answered; see `quorate.embedded.errors`.
            VersionNotInForceError: the command needs a later version of the class.
        """
        loop = asyncio.get_running_loop()
        if self.is_open and self._attached is not None and self._attached.loop is not loop:
            raise RuntimeError(
                f"node {self.node_id} runs on another event loop: call it from that loop, or use "
                "an EmbeddedNode, which any thread may call"
            )
        ended: asyncio.Future[None] = loop.create_future()
        call.waiter = partial(_complete, ended)
        if deadline is not None:
            call.set_timeout(deadline - loop.time(), monotonic_us())
        self.add(call)
        timer = None if deadline is None else loop.call_at(deadline, call.waiter)
        try:
            await ended
        except asyncio.CancelledError as cancelled:
            self.withdraw(call)
            cancelled.add_note(f"{name} {describe_outcome(call)}")
            raise
        finally:
            if timer is not None:
                timer.cancel()
        if call.ending is None:
            self.withdraw(call)
            raise error_of(call, name, self.describe_timeout(), is_stopped=False)
        if call.ending is not CallEnding.ANSWERED:
            raise self.error_of(call, name)

    async def raise_level(self) -> int:
        """Does what `QUORATE.LEVEL RAISE` does, and returns the level once it is in force."""
        if not self.is_open:
            raise self.stopped_error()
        if (attached := self._attached) is None or self.leader != self.node_id:
            raise CommandError(f"node {self.node_id} is not the leader: raise the level there")
        level = attached.node.level
        try:
            level.raise_to_latest(monotonic_us(), leader_address=None)
        except RefusedError as error:
            raise CommandError(str(error)) from None
        attached.request_turn()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(RAISE_TIMEOUT_S):
                while level.present < level.offered and self.leader == self.node_id:
                    await self.next_event()
        if level.present < level.offered:
            raise OutcomeUnknownError("the new level is not confirmed: raise the level again")
        return level.present

    def describe_timeout(self) -> str:
        """Returns the reason for the error of a call that has timed out."""
        if self._attached is None:
            return f"timed out, because node {self.node_id} is waiting to join its cluster"
        if self._reason is None:  # thousands of calls may time out together
            self._reason = _why_calls_wait(self._attached.node)
        return f"timed out, because {self._reason}"

    def error_of(self, call: LocalCall, name: str) -> Exception:
        """Returns the exception for a call that the node has ended without an answer."""
        if self.is_open:
            reason = f"node {self.node_id} has dropped its data to copy the other nodes' data"
            return error_of(call, name, reason, is_stopped=False)
        error = error_of(call, name, f"node {self.node_id} {self._why_closed}", is_stopped=True)
        error.__cause__ = self.failure
        return error

    def stopped_error(self) -> NodeStoppedError:
        """Returns the exception that says why the node accepts no calls."""
        error = NodeStoppedError(f"node {self.node_id} {self._why_closed}")
        error.__cause__ = self.failure
        return error

    # ------------------------------------------------------------------ events

    async def next_event(self) -> None:
        """Waits until `node` or one of the public attributes may have changed."""
        if self._next_event is None:
            self._next_event = asyncio.Event()
        await self._next_event.wait()

    def watch_changes(self) -> None:
        """Keeps `changes` up to date from now on. The node must replicate a class."""
        if not self._watches_changes:
            self._watches_changes = True
            if self._attached is not None:
                self._watch(self._attached)

    def listen_to_leader(self, listener: EventListener) -> None:
        """Reports each change of the leader, beginning with the present leader if there is one."""
        self._leader_listeners = [*_still_listening(self._leader_listeners), listener]
        if self.leader is not None:
            listener.notify(self.leader)

    def listen_to_changes(self, listener: EventListener) -> None:
        """Reports changes of the state."""
        self._change_listeners = [*_still_listening(self._change_listeners), listener]
        self.watch_changes()

    def cancel_callbacks(self) -> None:
        """Cancels running callbacks, because the application has finished with the node."""
        for listener in (*self._leader_listeners, *self._change_listeners):
            listener.cancel()

    def _watch(self, attached: _Attached) -> None:
        attached.calls.wants_commits = True
        attached.request_turn()
        machine = cast("ClassMachine", attached.node.state.machine)
        self._seen = machine, machine.changes

    def _note_changes(self, node: Node) -> None:
        machine = cast("ClassMachine", node.state.machine)
        if machine is not self._seen[0] or machine.changes != self._seen[1]:
            self._seen = machine, machine.changes
            self.changes += 1
            for listener in _still_listening(self._change_listeners):
                listener.notify()
            self._wake_waiters()

    def _note_leader(self, leader: int | None) -> None:
        if leader != self.leader:
            self.leader = leader
            for listener in _still_listening(self._leader_listeners):
                listener.notify(leader)
            self._wake_waiters()

    def _wake_waiters(self) -> None:
        event, self._next_event = self._next_event, None
        if event is not None:
            event.set()

    # ------------------------------------------------------------------ the node

    def open(self) -> None:
        """Accepts calls. They wait until a node is attached."""
        self.is_open, self.failure = True, None

    def attach(self, node: Node, request_turn: Callable[[], None]) -> None:
        """Starts passing calls to this node. `request_turn` asks its driver to run a turn soon."""
        self._end_interrupted()
        self._attached = attached = _Attached(node, request_turn)
        if self._watches_changes:
            self._watch(attached)
        while self._held:
            attached.calls.add(self._held.popitem(last=False)[0])
        request_turn()
        self._wake_waiters()

    def after_turn(self) -> None:
        """Hands out the results and events of the node's last turn."""
        attached = self._attached
        if attached is None:
            return
        self._reason = None
        self._note_leader(attached.node.raft.leader)
        for call in attached.calls.take_finished():
            call.waiter()
        if self._watches_changes:
            self._note_changes(attached.node)
        is_quarantined = attached.node.overview.serving.quarantine is not None
        level = attached.node.level.present
        if self._awaits_idle or is_quarantined != self.is_quarantined or level != self._level:
            self.is_quarantined, self._level = is_quarantined, level
            self._wake_waiters()

    def detach(self) -> None:
        """Takes the calls back from a node that has stopped. `attach` or `close` follows."""
        attached, self._attached = self._attached, None
        if attached is None:
            return
        attached.wait_log.close()
        self._seen = (None, 0)
        self._note_leader(None)
        attached.calls.end_all()
        for call in attached.calls.take_finished():
            if call.ending is CallEnding.NOT_EXECUTED and not call.refusal:
                call.ending = None
                self._held[call] = None
            else:
                self._interrupted.append(call)

    def _end_interrupted(self) -> None:
        interrupted, self._interrupted = self._interrupted, []
        for call in interrupted:
            call.waiter()

    def disown(self) -> None:
        """Stops accepting calls in a forked child process, without touching the event loop."""
        self.leader = None
        self._refuse_calls("belongs to the process from which this one was forked")

    def _refuse_calls(self, why: str) -> None:
        self.is_open, self._why_closed = False, why

    async def drain(self) -> None:
        """Stops accepting calls, and waits for calls in flight as long as there is a leader."""
        if self.is_open:
            self._refuse_calls("was stopped")
        self._awaits_idle = True
        try:
            while (
                self._attached is not None
                and self._attached.calls.oldest_number is not None
                and self.leader is not None
            ):
                await self.next_event()
        finally:
            self._awaits_idle = False

    def close(self, failure: BaseException | None = None) -> None:
        """Ends all calls, because the node has stopped, on request or after this error."""
        self.failure = failure
        self._refuse_calls(
            "was stopped"
            if failure is None
            else f"has stopped after {type(failure).__name__}: {failure}"
        )
        self.detach()
        self._end_interrupted()
        while self._held:
            self.add(self._held.popitem(last=False)[0])
        self._wake_waiters()


def _complete(ended: asyncio.Future[None]) -> None:
    if not ended.done():
        ended.set_result(None)


def _still_listening(listeners: list[EventListener]) -> list[EventListener]:
    return [listener for listener in listeners if not listener.is_removed]


# ---------------------------------------------------------------------- why calls wait


def _why_calls_wait(node: Node) -> str:
    """Names the most likely reason why a node answers no calls."""
    status = node.status()
    if status.snapshot_receiving is not None or status.snapshot_restoring is not None:
        return f"node {status.id} is loading a snapshot"
    unreachable = "".join(
        f"; no connection to node {link.to}" + (link.trouble and f" ({link.trouble})")
        for link in status.links
        if not link.is_up
    )
    if status.leader is None:
        needed = "a majority of" if status.last_index else "all"
        return (
            f"node {status.id} knows no leader; an election needs {needed} members to run and "
            f"to reach each other{unreachable}"
        )
    if status.machine is not None and (place := status.machine.failed_at):
        return f"command {place} has failed, and not every member has tried it yet{unreachable}"
    if behind := status.commit_index - status.last_applied:
        return f"node {status.id} has {behind} more entries to apply"
    return f"node {status.id} waits for its leader, node {status.leader}{unreachable}"


class _WaitLog:
    """Logs when a node's calls stop making progress, and when they resume."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._oldest: int | None = None
        self._stalled_checks = 0
        self._timer = asyncio.get_running_loop().call_later(CHECK_PERIOD_S, self._check)

    def close(self) -> None:
        """Ends the checks."""
        self._timer.cancel()

    def _check(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(CHECK_PERIOD_S, self._check)
        assert self._node.local is not None
        before, self._oldest = self._oldest, self._node.local.oldest_number
        if before is not None and before == self._oldest:
            if self._stalled_checks % CHECKS_PER_LINE == 0:
                _log.warning("calls are waiting: %s", _why_calls_wait(self._node))
            self._stalled_checks += 1
        elif self._stalled_checks:
            self._stalled_checks = 0
            _log.info("calls on node %d are no longer waiting", self._node.raft.me)
