"""`DEBUG SLEEP`, with which tests make a server that does not answer. The driver sleeps."""

from quorate.kv.errors import CommandError


def parse_sleep_us(words: list[bytes], longest_us: int) -> int:
    """Returns how long a call of `DEBUG` blocks the node.

    Raises:
        CommandError: the call is wrong, or `longest_us` is 0.
    """
    if not longest_us:
        raise CommandError(
            "DEBUG command not allowed. For tests, start the node with --enable-debug-command"
        )
    if len(words) != 3 or words[1].upper() != b"SLEEP":
        raise CommandError("DEBUG has one subcommand: SLEEP <seconds>")
    refusal = CommandError(f"DEBUG SLEEP takes 0 to {longest_us / 1e6:g} seconds")
    try:
        sleep_us = float(words[2]) * 1e6
    except ValueError:
        raise refusal from None
    if not 0 <= sleep_us <= longest_us:
        raise refusal
    return round(sleep_us)
