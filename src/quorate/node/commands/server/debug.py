"""`DEBUG`, for tests. Both subcommands block the node."""

from quorate.kv.errors import RefusedError
from quorate.kv.table.subcommands import Subcommands
from quorate.node.commands.context import NodeContext
from quorate.node.connections.wait import Wait, WaitReason
from quorate.node.parsing.definition import CommandResult, NodeFamily
from quorate.protocol.replies import OK, Reply

DEBUGGING = NodeFamily("server", "For tests")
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
    if context.node.replica.jobs.is_busy and not context.is_queued:  # `STATE` needs the state
        return Wait(WaitReason.TURN, context.now + 1)
    if not context.node.limits.debug_sleep_us:
        raise RefusedError(
            "DEBUG command not allowed. For tests, start the node with --enable-debug-command"
        )
    return _DEBUG.execute(context, arguments)


@_DEBUG.define("SLEEP <seconds>", "Let the node answer nothing for this time.")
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
