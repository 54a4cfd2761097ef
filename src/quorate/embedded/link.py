"""Connects a program to its node: calls go in, results and events come out.

It needs only a running event loop and a `Node`, so the simulator uses it too. It outlasts the node,
which is replaced when it is healed or rejoins its cluster.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final, cast

from quorate.embedded.errors import NodeStoppedError, describe_outcome, error_of
from quorate.embedded.events import EventListener
from quorate.embedded.waiting import WaitLog, why_calls_wait
from quorate.node.local.call import CallEnding, LocalCall
from quorate.node.local.calls import LocalCalls
from quorate.node.node import Node

if TYPE_CHECKING:
    from quorate.classes.machine import ClassMachine

MAX_LEADER_EVENTS: Final = 64
"""How many changes of the leader wait for a callback that is still running."""


class _Attached:
    """The node that runs now."""

    def __init__(self, node: Node, request_turn: Callable[[], None]) -> None:
        assert node.local is not None, "the node is embedded"
        self.node = node
        self.loop = asyncio.get_running_loop()
        self.calls: LocalCalls = node.local
        self.request_turn = request_turn
        self.wait_log = WaitLog(node)


class NodeLink:
    """The program's end of one node. Use it on the node's loop; any thread may read attributes.

    Whatever runs the node calls `open`, `attach`, `after_turn`, `detach` and `close`.

    Attributes:
        node_id: the id of the node.
        leader: the id of the leader; None if the node knows none, or does not run.
        changes: grows with each change of the state, once `watch_changes` was called.
        is_open: whether calls are accepted.
        failure: the error that has stopped the node.
    """

    def __init__(self, node_id: int) -> None:
        self.node_id = node_id
        self.leader: int | None = None
        self.changes = 0
        self.is_open = False
        self.failure: BaseException | None = None
        self._why_closed = "is not running: use it within `with` or `async with`"
        self._attached: _Attached | None = None
        self._held: OrderedDict[LocalCall, None] = OrderedDict()  # while no node is attached
        self._interrupted: list[LocalCall] = []  # until it is known why the node has stopped
        self._watches_changes = False
        self._seen: tuple[object, int] = (None, 0)  # a machine, and how much it had executed
        self._leader_listeners: list[EventListener] = []
        self._change_listeners: list[EventListener] = []
        self._next_event: asyncio.Event | None = None
        self._awaits_idle = False
        self._reason: str | None = None  # why calls wait, as of the last turn

    @property
    def node(self) -> Node | None:
        """The node, while one is attached."""
        attached = self._attached
        return None if attached is None else attached.node

    # ------------------------------------------------------------------ calls

    def add(self, call: LocalCall) -> None:
        """Begins a call. Its `waiter` is called when it has ended, unless it is withdrawn."""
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
        """Gives a call its ending at once; see `LocalCalls.withdraw`."""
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

    def describe_timeout(self) -> str:
        """Returns the reason for the error of a call that has timed out."""
        if self._attached is None:
            return f"timed out, because node {self.node_id} is waiting to join its cluster"
        if self._reason is None:  # thousands of calls may time out together
            self._reason = why_calls_wait(self._attached.node)
        return f"timed out, because {self._reason}"

    def error_of(self, call: LocalCall, name: str) -> Exception:
        """Returns the exception for a call that the node has ended without an answer."""
        if self.is_open:
            reason = f"node {self.node_id} has dropped its data, to get that of the others"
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
        """Waits until `node`, `leader`, `changes` or `is_open` may have changed."""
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
        """Cancels the callbacks that are running, because the program is done with the node."""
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
        """Passes calls to this node. `request_turn` has its driver run a turn soon."""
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
        if self._awaits_idle:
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
        """Accepts no calls, because this is a forked process. It touches no event loop."""
        self.leader = None
        self._refuse_calls("belongs to the process from which this one was forked")

    def _refuse_calls(self, why: str) -> None:
        self.is_open, self._why_closed = False, why

    async def drain(self) -> None:
        """Accepts no more calls, and waits for those under way while there is a leader."""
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


def _complete(ended: "asyncio.Future[None]") -> None:
    if not ended.done():
        ended.set_result(None)


def _still_listening(listeners: list[EventListener]) -> list[EventListener]:
    return [listener for listener in listeners if not listener.is_removed]
