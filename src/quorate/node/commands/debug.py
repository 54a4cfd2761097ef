"""`DEBUG`, for tests. Both subcommands block the node.

`SLEEP` makes a server that does not answer; the driver sleeps. `STATE` tells a checksum of this
node's data, with or without a majority.
"""

from quorate.kv.errors import CommandError
from quorate.kv.query import Query
from quorate.protocol.replies import Reply
from quorate.replica.replicated_state import ReplicatedState


def debug_subcommand(arguments: list[bytes], *, is_enabled: bool) -> bytes:
    """Returns `SLEEP` or `STATE`.

    Raises:
        CommandError: the call is wrong, or `DEBUG` is not enabled.
    """
    if not is_enabled:
        raise CommandError(
            "DEBUG command not allowed. For tests, start the node with --enable-debug-command"
        )
    subcommand = arguments[1].upper()
    if (subcommand, len(arguments)) not in {(b"SLEEP", 3), (b"STATE", 2)}:
        raise CommandError("DEBUG has two subcommands: SLEEP <seconds>, and STATE")
    return subcommand


def parse_sleep_us(seconds: bytes, longest_us: int) -> int:
    """Returns how long `DEBUG SLEEP` blocks the node, or raises `CommandError`."""
    refusal = CommandError(f"DEBUG SLEEP takes 0 to {longest_us / 1e6:g} seconds")
    try:
        sleep_us = float(seconds) * 1e6
    except ValueError:
        raise refusal from None
    if not 0 <= sleep_us <= longest_us:
        raise refusal
    return round(sleep_us)


def describe_state(state: ReplicatedState[Query, Reply]) -> Reply:
    """Returns the last applied index and the digest of the data; it does not cover sessions."""
    return [state.last_applied, state.machine.digest().hex().encode()]
