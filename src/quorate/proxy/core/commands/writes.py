"""Sends writes, after the work on other links that they must not overtake.

Applications subscribe on one connection and publish on another, without awaiting the confirmation.
A subscription may first need a new link, so a message waits for earlier subscriptions. After an
outage, a write also waits for its connection's `late_messages`.
"""

from collections.abc import Callable
from typing import Final

from quorate.client.core.errors import OutcomeUnknownError
from quorate.client.core.pipelines.errors import NoRouteError
from quorate.client.core.pipelines.replies import RawReply
from quorate.client.core.pipelines.requests import (
    IN_SESSION,
    MANY_SCRIPTS,
    LinkRequest,
    Repeat,
    Words,
)
from quorate.client.core.pipelines.runs import Handling
from quorate.proxy.core.commands.caches import track_reads
from quorate.proxy.core.commands.reserve import retry_in_reserve
from quorate.proxy.core.connection.client import QUIET_US, ProxyClient
from quorate.proxy.core.libraries.deadlines import RESENT
from quorate.proxy.core.libraries.resends import (
    MAX_COMPARED_COMMANDS,
    FirstWrites,
    from_first_write,
)
from quorate.proxy.core.links.execution import Exchange, Pause, WaitQueue
from quorate.proxy.core.links.late_messages import is_message

SUBSCRIPTION_WAIT_US = 500_000
"""How long a subscription may hold up later messages."""
RESEND_ARRIVAL_US = 500_000
"""How long the errors for a resend wait for the rest of its pipeline."""
_CHECK_US = 1_000
_LONG_RUN_BYTES: Final = MANY_SCRIPTS * 4 * 1024 * 1024
"""Long runs need a buffer of this size, because each script may suddenly return a large job."""
_ERROR: Final = 45  # "-"
_IS_MESSAGE: Final = is_message  # compiled code looks a function up by its name
_SCRIPT_BYTES: Final = len(b"SCRIPT")
_LOOK_AHEAD_BYTES: Final = 1024 * 1024
"""A resend is recognized at its start if its reads before the first write are this short."""


def send_write(
    client: ProxyClient, run: list[Words], commands: list[Words], generation: int | None = None
) -> Exchange[list[RawReply]]:
    """Sends `run`, which executes the client's `commands`. The two differ for a transaction.

    Args:
        generation: the only generation of the cluster in which it may be executed.
    """
    resends, pipeline, repeat = client.shared.resends, client.pipeline, IN_SESSION
    commands = commands or run  # an empty transaction
    if not pipeline.has_written:
        pipeline.note_first_writes(writes := _first_writes(client, commands))
        if resends.pipeline_count and _takes_resend(client, writes):
            yield from _reject_resend(client, commands)
    if pipeline.rejection is RESENT or resends.take_jobs(client.profile, commands):
        raise OutcomeUnknownError("the same write may have been executed already")
    if client.backlog is not None or client.shared.subscribing:
        yield from _wait_for_earlier_work(client, commands)
    has_takes = client.shared.kinds.first_take(run) < len(run)
    if client.pin is not None and not (yield from track_reads(client, commands)):
        # `NEVER` routes the write to the pinned link, but jobs and messages must survive its node.
        repeat = IN_SESSION if has_takes or any(map(is_message, run)) else Repeat.NEVER
    request = _request_for(client, run, commands, repeat)
    if generation is not None:
        request.generation = generation
    if has_takes:
        client.deliveries.track(request)
    try:
        replies: list[RawReply] = yield from client.links.sender.send(request)
        if repeat is IN_SESSION and (client.habits.is_worker or replies[0].data[0] == _ERROR):
            client.shared.jobs.observe_reply(run[0], replies[0].data)
            replies = yield from retry_in_reserve(client, run, commands, replies)
    except NoRouteError, OutcomeUnknownError:
        if request.may_be_executed:
            resends.note_unknown_outcome(client.profile, commands)
        raise
    pipeline.note_write()  # before the rest of a transaction needs a node
    has_room = client.shared.settings.max_buffer_bytes >= _LONG_RUN_BYTES
    client.runs.note_write(request, allows_long_runs=has_room and pipeline.may_wait_long)
    if has_takes:
        client.habits.note_take(run[0], replies[0].value)
    return replies


def _request_for(
    client: ProxyClient, run: list[Words], commands: list[Words], repeat: Repeat
) -> LinkRequest:
    for command in commands:
        if len(command[0]) == _SCRIPT_BYTES:  # quicker than comparing names in any case
            client.shared.checks.queries.note_command(command)
    request = client.request(run, repeat)
    request.is_put_back = client.pipeline.begin_write(commands)
    request.follows_write = client.pipeline.has_written
    request.needs_outcome = _IS_MESSAGE
    request.max_scripts = client.runs.max_scripts
    return request


def reject_resend_early(client: ProxyClient, handling: Handling) -> Exchange[None]:
    """Recognizes a resend before its first read, which could see the first copy's later writes."""
    pipeline, source = client.pipeline, client.input
    if handling in {Handling.WRITE, Handling.ALONE} or pipeline.has_written or pipeline.is_examined:
        return
    pipeline.note_examined()
    while source.parse_ahead(_LOOK_AHEAD_BYTES, _LOOK_AHEAD_BYTES):
        pass
    commands = from_first_write(source.peek(source.waiting))
    writes = FirstWrites(client.profile, commands, may_continue=not source.is_between_commands)
    if _takes_resend(client, writes):
        pipeline.note_first_writes(writes)
        yield from _reject_resend(client, commands)


def _first_writes(client: ProxyClient, commands: list[Words]) -> FirstWrites:
    source, transaction = client.input, client.transaction
    if source.waiting or transaction.commands:
        # A transaction that is incomplete or did not fit into the run has left the input.
        queued = [] if commands is transaction.commands else transaction.commands
        commands = commands + queued + source.peek(MAX_COMPARED_COMMANDS)
    return FirstWrites(client.profile, commands, may_continue=not source.is_between_commands)


def _takes_resend(client: ProxyClient, writes: FirstWrites) -> bool:
    """A client that reads no reply would lose its write without an error, so it never matches."""
    if not client.is_open or client.context.is_muted or client.is_exempt_from_resends(writes):
        return False
    return client.shared.resends.take_pipeline(writes, client.habits.library)


def _reject_resend(client: ProxyClient, commands: list[Words]) -> Exchange[None]:
    """Waits until the input pauses, or a piece that arrives later would start a new pipeline."""
    client.pipeline.note_resend()
    latest = client.now() + RESEND_ARRIVAL_US
    while client.now() < (until := min(client.input.received_at + QUIET_US, latest)):
        yield Pause(until)
    client.shared.resends.note_unknown_outcome(client.profile, commands)


def wait_for_takes(client: ProxyClient, commands: list[Words]) -> Exchange[None]:
    """Waits until the undelivered takes on the keys of these commands are settled."""
    takes = client.shared.takes
    yield from _wait_while(client, lambda: takes.guards(commands), takes.settled)


def redeliver(client: ProxyClient, command: Words) -> Exchange[bytes | None]:
    """Answers an `XREADGROUP` with the entries that its consumer has missed, if it has any."""
    entries = client.shared.returns.entries
    return entries.redeliver(client.deliveries, client.links.sender, command, client.protocol)


def _wait_for_earlier_work(client: ProxyClient, writes: list[Words]) -> Exchange[None]:
    has_message = any(map(is_message, writes))
    if (backlog := client.backlog) is not None:
        if has_message and backlog.sessions:
            client.shared.late_messages.start(backlog)
        try:
            yield from _wait_while(client, lambda: backlog.is_running, backlog.finished)
        except GeneratorExit:  # the client has left
            client.count_dropped(writes)
            raise
    if has_message:
        yield from _wait_for_subscriptions(client)


def _wait_while(client: ProxyClient, holds: Callable[[], bool], queue: WaitQueue) -> Exchange[None]:
    """Waits at most until the deadline, at which the next request fails without being sent."""
    while holds():
        deadline = client.pipeline.deadline(is_write=True)
        if deadline is not None and client.now() >= deadline:
            return
        yield Pause(deadline, queue)


def _wait_for_subscriptions(client: ProxyClient) -> Exchange[None]:
    host, pipeline, arrived_by = client.shared.host, client.pipeline, client.input.received_at
    latest = pipeline.waiting_since + pipeline.timeout_us // 2 if pipeline.timeout_us else None
    while (latest is None or host.now() < latest) and any(
        host.now() - SUBSCRIPTION_WAIT_US < other.input.arrived_at <= arrived_by
        for other in client.shared.subscribing
    ):
        yield Pause(host.now() + _CHECK_US)
