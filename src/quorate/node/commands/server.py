"""`TIME`, `WAIT`, `WAITAOF`, the commands on snapshots, `DEBUG`, and `SWAPDB` at level 1."""

from quorate.cluster.levels import ClusterLevel
from quorate.kv.definitions.parsing import parse_timeout_ms, parse_waitaof
from quorate.kv.definitions.subcommands import Subcommands
from quorate.kv.definitions.syntax import parse_integer
from quorate.kv.errors import RefusedError
from quorate.node.calls.traits import Trait
from quorate.node.commands.info import NodeDescription
from quorate.node.connections.input import Wait, WaitReason
from quorate.node.connections.state import SyncGoal
from quorate.node.definitions.node_command import CommandResult, NodeContext, NodeFamily
from quorate.node.features.logins.authorizer import Authorizer
from quorate.node.monitoring.overview import Overview
from quorate.protocol.integers import matches_integer
from quorate.protocol.replies import OK, Reply, SimpleString

SERVER = NodeFamily("server")

_SYNC_POLL_US = 1000


@SERVER.command("TIME", "loading stale fast", "The current Unix time, in seconds and microseconds.")
def time(context: NodeContext) -> Reply:
    date_ms = context.part(ClusterLevel).date_ms(context.now)
    return [b"%d" % (date_ms // 1000), b"%d" % (date_ms % 1000 * 1000)]


@SERVER.command("WAIT numreplicas timeout", "@connection", "How many other nodes have each write.")
def wait(context: NodeContext, numreplicas: bytes, timeout: bytes) -> Reply:
    parse_integer(numreplicas)
    parse_timeout_ms(timeout)
    return context.part(Overview).majority - 1


@SERVER.command(
    "WAITAOF numlocal numreplicas timeout",
    "noscript @connection",
    "Returns 1 once this node has fsynced all acknowledged writes (else 0), and `WAIT`'s result.",
    Trait.SHOWN_IF_VALID,
)
def waitaof(
    context: NodeContext, numlocal: bytes, numreplicas: bytes, timeout: bytes
) -> CommandResult:
    """Waits for the local fsync: the majority that acknowledged a write may exclude this node."""
    local, timeout_ms = parse_waitaof(numlocal, numreplicas, timeout)
    outcome = _await_local_sync(context, timeout_ms) if local and not context.is_queued else False
    if isinstance(outcome, Wait):
        return outcome
    return [int(outcome), context.part(Overview).majority - 1]


def _await_local_sync(context: NodeContext, timeout_ms: int) -> bool | Wait:
    """Returns whether this node has fsynced the earlier writes, or a `Wait` to check again.

    A follower may get the reply to a write before it gets the log entry. So only a read index shows
    how much of the log must be on disk.
    """
    connection, now, raft = context.connection, context.now, context.node.replica.raft
    if connection.has_unanswered:
        return Wait(WaitReason.EARLIER_REPLIES)
    goal = context.state.sync_goal
    if goal is None or goal.request_number != connection.request_number:
        longest_us = context.node.limits.command_timeout_us
        deadline = now + min(1000 * timeout_ms or longest_us, longest_us)
        context.state.sync_goal = SyncGoal(connection.request_number, deadline)
        return context.part(Authorizer).wait_for_read_index(connection, now, deadline)
    if goal.index is None and connection.has_current_users:
        goal.index = raft.commit_index
    is_synced = goal.index is not None and raft.durable_index >= goal.index
    if is_synced or now >= goal.deadline:
        return is_synced
    return Wait(WaitReason.TURN, min(now + _SYNC_POLL_US, goal.deadline))


@SERVER.command(
    "SWAPDB index1 index2", "write fast", "Returns OK for 0 and 0; rejects other indexes."
)
def swapdb(context: NodeContext, first: bytes, second: bytes) -> Reply:
    """Handles `SWAPDB` in a cluster that has only one database.

    As with `SELECT`, a rejected index leaves the connection without a selected database.
    """
    for index, which in ((first, "first"), (second, "second")):
        if not matches_integer(index):
            raise RefusedError(f"invalid {which} DB index")
    if (first, second) != (b"0", b"0"):
        context.state.database = None
        raise RefusedError("DB index is out of range")
    return OK


# ---------------------------------------------------------------------- snapshots


@SERVER.command(
    "BGSAVE [SCHEDULE]", "admin noscript @quorate", "Takes a snapshot in the background."
)
def bgsave(context: NodeContext, *options: bytes) -> Reply:
    is_busy = context.part(NodeDescription).view().status.snapshot_taking is not None
    is_scheduled = [option.upper() for option in options] == [b"SCHEDULE"]
    if options and not is_scheduled:
        raise RefusedError("syntax error")
    if is_busy and not is_scheduled:
        raise RefusedError("Background save already in progress")
    request_snapshot(context)
    return SimpleString(f"Background saving {'scheduled' if is_busy else 'started'}")


@SERVER.command(
    "LASTSAVE", "loading stale fast @admin @dangerous", "The Unix time of the last snapshot."
)
def lastsave(context: NodeContext) -> Reply:
    return context.part(NodeDescription).sources(context.now).last_save_s


def request_snapshot(context: NodeContext) -> Reply:
    """Requests a snapshot, if there is anything new; returns the status reply."""
    status = context.part(NodeDescription).view().status
    if status.snapshot_is_lost:
        raise RefusedError(
            "this node has lost its snapshot and waits for one from the leader: there is "
            "nothing to take one of"
        )
    if status.snapshot_restoring is not None:
        raise RefusedError("this node restores a snapshot: try again when it is done")
    if status.snapshot_taking is None and status.last_applied <= status.snapshot_index:
        return SimpleString("Snapshot is up to date")
    context.node.replica.request_snapshot()
    is_busy = status.snapshot_taking is not None
    return SimpleString(f"Background snapshot {'scheduled' if is_busy else 'started'}")


# ---------------------------------------------------------------------- DEBUG blocks the node

DEBUGGING = NodeFamily("server")
_DEBUG = Subcommands[Reply](
    "DEBUG", None, error="DEBUG has two subcommands: SLEEP <seconds>, and STATE"
)


@DEBUGGING.command(
    "DEBUG subcommand [argument ...]",
    "admin noscript",
    "SLEEP and STATE, for tests.",
    subcommands=_DEBUG,
)
def debug(context: NodeContext, *arguments: bytes) -> CommandResult:
    if context.node.replica.tasks.is_busy and not context.is_queued:  # `STATE` needs the state
        return Wait(WaitReason.TURN, context.now + 1)
    if not context.node.limits.debug_sleep_us:
        raise RefusedError(
            "DEBUG command not allowed. For tests, start the node with --enable-debug-command"
        )
    return _DEBUG.execute(context, arguments)


@_DEBUG.define("SLEEP <seconds>", "Block the node for this long.")
def sleep(context: NodeContext, seconds: bytes) -> Reply:
    longest_us, ready = context.node.limits.debug_sleep_us, context.node.turn.ready
    refusal = RefusedError(f"DEBUG SLEEP takes 0 to {longest_us / 1e6:g} seconds")
    try:
        sleep_us = float(seconds) * 1e6
    except ValueError:
        raise refusal from None
    if not 0 <= sleep_us <= longest_us:
        raise refusal
    ready.sleep_us = min(longest_us, ready.sleep_us + round(sleep_us))
    return OK


@_DEBUG.define(
    "STATE", "Return the last applied index and a checksum of this node's data, without sessions."
)
def state(context: NodeContext) -> Reply:
    replicated = context.node.replica.state
    return [replicated.last_applied, replicated.machine.digest().hex().encode()]
