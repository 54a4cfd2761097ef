"""Sends writes, after the work on other links that they must not overtake.

Applications subscribe on one connection and publish on another, without awaiting the confirmation.
A subscription may first need a new link, so a message waits for earlier subscriptions.
"""

from typing import Final

from quorate.client.core.errors import OutcomeUnknownError
from quorate.client.core.pipelines.errors import NoRouteError
from quorate.client.core.pipelines.replies import RawReply
from quorate.client.core.pipelines.requests import IN_SESSION, MANY_SCRIPTS, Repeat, Words
from quorate.proxy.core.caches import track_reads
from quorate.proxy.core.client import QUIET_US, ProxyClient
from quorate.proxy.core.execution import Exchange, Pause
from quorate.proxy.core.pipeline import RESENT
from quorate.proxy.core.resends import FirstWrites

SUBSCRIPTION_WAIT_US = 500_000
"""How long a subscription may hold up later messages."""
RESEND_ARRIVAL_US = 500_000
"""How long the errors for a resend wait for the rest of its pipeline."""
_CHECK_US = 1_000
_LONG_RUN_BYTES: Final = MANY_SCRIPTS * 4 * 1024 * 1024
"""Long runs need a buffer of this size, because each script may suddenly return a large job."""
_SCRIPT_BYTES: Final = len(b"SCRIPT")
_PUBLISHING = frozenset({b"PUBLISH", b"SPUBLISH"})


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
        writes = FirstWrites(client.profile, commands, client.input, client.transaction)
        pipeline.note_first_writes(writes)
        if resends.pipeline_count and _takes_resend(client, writes):
            yield from _reject_resend(client)
            resends.note_unknown_outcome(client.profile, commands)
    if pipeline.rejection is RESENT or resends.take_jobs(client.profile, commands):
        raise OutcomeUnknownError("the same write may have been executed already")
    if client.shared.subscribing and any(each[0].upper() in _PUBLISHING for each in commands):
        yield from _wait_for_subscriptions(client)
    if client.pin is not None and not (yield from track_reads(client, commands)):
        repeat = Repeat.NEVER  # routes the write to the pinned link
    for command in commands:
        if len(command[0]) == _SCRIPT_BYTES:  # quicker than comparing names in any case
            client.shared.checks.queries.note_command(command)
    request = client.request(run, repeat)
    if client.shared.undelivered.first_take(run) < len(run):
        client.shared.undelivered.track(request)
        request.needs_reply = client.shared.undelivered.is_take
    request.is_put_back = pipeline.begin_write(commands)
    request.follows_write = pipeline.has_written
    request.max_scripts = client.runs.max_scripts
    if generation is not None:
        request.generation = generation
    try:
        replies: list[RawReply] = yield from client.links.sender.send(request)
    except NoRouteError, OutcomeUnknownError:
        if request.may_be_executed:
            resends.note_unknown_outcome(client.profile, commands)
        raise
    pipeline.note_write()  # before the rest of a transaction needs a node
    has_room = client.shared.settings.max_buffer_bytes >= _LONG_RUN_BYTES
    client.runs.note_write(request, allows_long_runs=has_room and pipeline.may_wait_long)
    if request.has_pops:
        client.habits.note_take(run[0], replies[0].value)
    return replies


def _takes_resend(client: ProxyClient, writes: FirstWrites) -> bool:
    """A client that reads no reply would lose its write without an error, so it never matches."""
    if not client.is_open or client.context.is_muted or client.is_exempt_from_resends(writes):
        return False
    return client.shared.resends.take_pipeline(writes, client.habits.library)


def _reject_resend(client: ProxyClient) -> Exchange[None]:
    """Waits until the input pauses, or a piece that arrives later would start a new pipeline."""
    client.pipeline.note_resend()
    latest = client.now() + RESEND_ARRIVAL_US
    while client.now() < (until := min(client.input.received_at + QUIET_US, latest)):
        yield Pause(until)


def wait_for_takes(client: ProxyClient, commands: list[Words]) -> Exchange[None]:
    """Waits until the undelivered takes on the keys of these commands are settled."""
    undelivered = client.shared.undelivered
    while undelivered.guards(commands):
        deadline = client.pipeline.deadline(is_write=True)
        if deadline is not None and client.now() >= deadline:
            return
        yield Pause(deadline, undelivered.settled)


def _wait_for_subscriptions(client: ProxyClient) -> Exchange[None]:
    host, pipeline, arrived_by = client.shared.host, client.pipeline, client.input.received_at
    latest = pipeline.waiting_since + pipeline.timeout_us // 2 if pipeline.timeout_us else None
    while (latest is None or host.now() < latest) and any(
        host.now() - SUBSCRIPTION_WAIT_US < other.input.arrived_at <= arrived_by
        for other in client.shared.subscribing
    ):
        yield Pause(host.now() + _CHECK_US)
