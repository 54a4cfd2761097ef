"""Editing of the line that is typed into `quorate shell`: history and completion.

The history is kept in memory only, because it may hold data. Lines that may hold a password are
left out of it.
"""

import re
import sys
from collections.abc import Callable, Sequence

Complete = Callable[[Sequence[str], str], list[str]]
"""Returns the completions of a word, given the preceding words and its first characters."""

_may_hold_password = re.compile(
    r"\W*(AUTH|HELLO\b.*\bAUTH|ACL\W+SETUSER|CONFIG\b.*\bREQUIREPASS)\b", re.IGNORECASE
).match


_words = re.compile(r"""(?:"(?:\\.|[^"\\])*"|'[^']*'|\S)+""").findall


def line_editor(complete: Complete) -> Callable[[str], str]:
    """Returns a function like `input`, with history and completion if Python has readline."""
    sys.stdin.reconfigure(errors="surrogateescape")  # type: ignore[union-attr]  # a terminal
    try:
        import readline  # noqa: PLC0415 - some builds of Python lack it
    except ImportError:
        return input
    found: list[str] = []

    def next_candidate(word: str, position: int) -> str | None:
        """Is called with 0, 1, ... until it returns None."""
        if position == 0:
            before = readline.get_line_buffer()[: readline.get_begidx()]
            found[:] = complete(_words(before), word)
            if len(found) == 1:
                found[0] += " "
        return found[position] if position < len(found) else None

    def read_line(prompt: str) -> str:
        line = input(prompt)
        last = readline.get_history_item(readline.get_current_history_length())
        if line and line != last and not _may_hold_password(line):
            readline.add_history(line)
        return line

    readline.set_auto_history(False)
    readline.set_completer(next_candidate)
    readline.set_completer_delims(" ")
    is_libedit = "libedit" in (readline.__doc__ or "")  # as on macOS
    readline.parse_and_bind("bind ^I rl_complete" if is_libedit else "tab: complete")
    return read_line
