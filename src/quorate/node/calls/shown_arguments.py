"""Formats a call for `SLOWLOG` and `MONITOR`: hides passwords, and truncates as Redis does."""

from typing import Final

SLOW_LOG_WORDS: Final = 32
SLOW_LOG_WORD_BYTES: Final = 128
_REDACTED: Final = b"(redacted)"
_WITH_SECRETS: Final = frozenset({b"ACL", b"AUTH", b"COMMAND", b"CONFIG", b"HELLO"})
_LONGEST_WITH_SECRETS: Final = 7
_WITH_COMMANDS: Final = (b"ACL", b"COMMAND", b"QUORATE.")
"""The prefixes of the commands whose arguments may contain another command."""
_COMMAND_LISTS: Final = frozenset({b"QUORATE.BATCH", b"QUORATE.EXEC"})


def shown_arguments(
    arguments: list[bytes], most_words: int = SLOW_LOG_WORDS, most_bytes: int = SLOW_LOG_WORD_BYTES
) -> tuple[bytes, ...]:
    """Returns the arguments to show. The command name must be in uppercase."""
    count = len(arguments) if len(arguments) <= most_words else most_words - 1
    has_secrets = arguments[0] in _WITH_SECRETS
    hidden_from = _first_hidden_inside(arguments, count)
    shown: list[bytes] = []
    for position in range(count):
        word = arguments[position]
        if position >= hidden_from or (
            has_secrets and position > 0 and _is_secret(arguments, position)
        ):
            word = _REDACTED
        elif len(word) > most_bytes:
            word = word[:most_bytes] + b"... (%d more bytes)" % (len(word) - most_bytes)
        shown.append(word)
    if count < len(arguments):
        shown.append(b"... (%d more arguments)" % (len(arguments) - count))
    return tuple(shown)


def is_shortened(arguments: list[bytes]) -> bool:
    """Whether the slow log shows only a part of a call."""
    if len(arguments) > SLOW_LOG_WORDS:
        return True
    for word in arguments:  # noqa: SIM110 - a generator is slow in the interpreter
        if len(word) > SLOW_LOG_WORD_BYTES:
            return True
    return False


def _first_hidden_inside(arguments: list[bytes], count: int) -> int:
    """Returns the position after the name of the first inner command that may contain a password.

    Calls such as `ACL DRYRUN` and `QUORATE.BATCH` contain other commands, and are shown even if
    those are rejected. In a list of commands, only a word that follows a word count is a name. A
    key or value that matches by accident only causes more arguments to be hidden.
    """
    name = arguments[0]
    if not name.startswith(_WITH_COMMANDS):
        return count
    for position in range(1, count):
        word = arguments[position]
        is_name = name not in _COMMAND_LISTS or arguments[position - 1].isdigit()
        if is_name and len(word) <= _LONGEST_WITH_SECRETS and word.upper() in _WITH_SECRETS:
            return position + 1
    return count


def _is_secret(arguments: list[bytes], position: int) -> bool:
    name, before = arguments[0], arguments[position - 1].upper()
    if name == b"ACL":
        return position > 1 and arguments[1].upper() in {b"DELUSER", b"GETUSER", b"SETUSER"}
    if name == b"CONFIG":
        return arguments[1].upper() == b"SET" and before in {b"MASTERAUTH", b"REQUIREPASS"}
    if name == b"HELLO":
        return position > 1 and b"AUTH" in {before, arguments[position - 2].upper()}
    return name == b"AUTH"
