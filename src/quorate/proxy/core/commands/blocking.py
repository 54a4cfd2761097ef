"""Executes a blocking command such as `BLPOP`, including in an outage or while the proxy drains.

`BlockingCalls` splits the command into *waits*, which can be retried on any node, and a *take*,
which claims the element and is a write in a session. This module decides when each of these
requests is sent. Because the two are separate, a node never hands a job to a machine that has
silently died.
"""

from quorate.client.core.errors import is_error
from quorate.client.core.pipelines.errors import NoRouteError
from quorate.client.core.pipelines.replies import RawReply
from quorate.client.core.pipelines.requests import LinkRequest, Words
from quorate.client.core.pipelines.waiting import BlockingCommand, blocking_command
from quorate.node.calls.replies import NOT_EXECUTED, READ_UNAVAILABLE
from quorate.proxy.core.commands.caches import cover_blocking_read
from quorate.proxy.core.commands.writes import redeliver
from quorate.proxy.core.connection.client import Phase, ProxyClient
from quorate.proxy.core.links.execution import DisconnectError, Exchange, LinkCall, Pause
from quorate.raft.deadlines import earliest
from quorate.wire.resp_reply import encode_null_array


class UnblockedError(Exception):
    """Ends the wait of a blocking command with this reply."""

    def __init__(self, reply: bytes) -> None:
        self.reply = reply


def execute_blocking(client: ProxyClient, words: Words) -> Exchange[bytes]:
    """Returns the reply, or raises the failure of a request."""
    command = blocking_command(words)
    assert command is not None
    try:
        reply = yield from _BlockedCall(client, command).execute()
    except UnblockedError as unblocked:
        return unblocked.reply
    if client.deliveries.answered:
        now = client.now()
        if (until := client.pipeline.safe_time_for(command, now)) > now:
            yield Pause(until)  # if the client leaves meanwhile, its take is put back
    return reply


class _BlockedCall:
    """One blocking command. If a wait is interrupted with None, it checks whether to continue."""

    def __init__(self, client: ProxyClient, command: BlockingCommand) -> None:
        self._client = client
        self._command = command
        self._deadline = client.pipeline.blocking_deadline(command)
        began_at = client.links.sender.now
        self._ends_at = began_at + command.timeout_us if command.timeout_us else None

    def execute(self) -> Exchange[bytes]:
        client, words = self._client, self._command.words
        takes = client.shared.takes
        if client.pipeline.has_written:
            client.shared.keep_alive(client)
        if self._command.is_read:
            cover_blocking_read(client, words)
        while takes.guards([words]) and not self._has_passed(self._deadline):
            yield from self._check_phase()
            _unless_unblocked((yield Pause(self._deadline, takes.settled, blocks=True)))
        if client.shared.returns.entries.missed:
            yield from self._check_phase()
            missed = yield from redeliver(client, words)
            if missed is not None:
                return missed
        requests = client.links.blocking.execute(self._command)
        try:
            request = next(requests)
            while True:
                request.reply_room = client.shared.settings.max_buffer_bytes
                send = self._take if request.slice_at is None else self._wait
                request = requests.send((yield from send(request)))
        except StopIteration as end:
            reply: RawReply | None = end.value
            if reply is None or not is_error(reply.value):  # so that a later `MULTI` needs no node
                client.context.admit()
            return encode_null_array(client.protocol) if reply is None else reply.data

    def _take(self, request: LinkRequest, *, may_share: bool = True) -> Exchange[object]:
        client = self._client
        client.deliveries.track(request)
        if not client.links.is_own_link_connected:
            return (yield from self._connect_and_send(request))
        yield from self._check_phase()
        call = LinkCall(client.links.own_link(), request, self._deadline)
        if not may_share:
            return (yield call)
        if (result := (yield from client.shared.waiters.send_take(call))) is None:
            return (yield from self._take(request, may_share=False))
        return result

    def _wait(self, request: LinkRequest) -> Exchange[object]:
        """Sends a slice of the wait. If its node fails, a copy is sent on a new link."""
        client, links, waiters = self._client, self._client.links, self._client.shared.waiters
        while True:
            copy = _copy_of_wait(request)
            if links.is_own_link_connected:
                yield from self._check_phase()
                call = LinkCall(links.own_link(), copy, self._deadline)
                result = yield from waiters.send_slice(client.execution, links.blocking, call)
            else:
                result = yield from self._connect_and_send(copy)
            has_node_failed = type(result) is NoRouteError and result.refusal is None
            if _unless_unblocked(result) is None:
                links.release_own_link()  # the link is abandoning the interrupted slice
            is_over = self._has_passed(earliest(self._deadline, request.gives_up_at))
            if result is not None and (is_over or not has_node_failed):
                request.progress_at, request.generation = client.now(), copy.generation
                return result
            if has_node_failed:
                waiters.note_failure(request.profile)

    def _connect_and_send(self, request: LinkRequest) -> Exchange[object]:
        links, waiters = self._client.links, self._client.shared.waiters
        until = earliest(self._deadline, request.gives_up_at)
        while not self._has_passed(until):
            yield from self._check_phase()
            if _unless_unblocked((yield from waiters.wait_to_connect(until))):
                links.release_own_link()
                return (yield from waiters.send_first(links.own_link(), request, self._deadline))
        return NoRouteError("no node has served in time")

    def _check_phase(self) -> Exchange[None]:
        """Ends the command if its client is closing. While draining, acts as an empty queue."""
        client, command = self._client, self._command
        while True:
            if (phase := client.phase) is not Phase.OPEN:
                if phase in {Phase.CLOSING, Phase.LAST_COMMANDS} and client.pipeline.has_written:
                    raise UnblockedError(READ_UNAVAILABLE if command.is_read else NOT_EXECUTED)
                raise DisconnectError
            if not client.shared.is_draining or command.is_read:
                return
            if self._has_passed(until := earliest(self._deadline, self._ends_at)):
                raise UnblockedError(encode_null_array(client.protocol))
            _unless_unblocked((yield Pause(until, blocks=True)))

    def _has_passed(self, time: int | None) -> bool:
        return time is not None and self._client.now() >= time


def _copy_of_wait(wait: LinkRequest) -> LinkRequest:
    copy = LinkRequest(wait.commands, wait.repeat, wait.profile, wait.timeout_us, wait.generation)
    copy.is_private, copy.slice_at = wait.is_private, wait.slice_at
    copy.gives_up_at, copy.reply_room = wait.gives_up_at, wait.reply_room
    return copy


def _unless_unblocked(result: object) -> object:
    if isinstance(result, UnblockedError):
        raise result
    return result
