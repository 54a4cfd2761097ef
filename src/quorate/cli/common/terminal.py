"""Standard input as a terminal that a long command shares with the user's shell."""

import os
import select

_STDIN = 0
_STDOUT = 1


def is_in_background() -> bool:
    """Whether reading the terminal would stop this process, as after `&`."""
    try:
        return os.tcgetpgrp(_STDIN) != os.getpgrp()
    except OSError:  # not this process's terminal
        return False


def is_interactive() -> bool:
    """Whether a user sees the output, and can answer it."""
    return os.isatty(_STDIN) and os.isatty(_STDOUT)


def take_enter() -> bool:
    """Reads what was typed, without waiting; returns whether Enter was pressed."""
    if not is_interactive() or is_in_background() or not select.select([_STDIN], [], [], 0)[0]:
        return False
    try:
        return b"\n" in os.read(_STDIN, 4096)
    except OSError:  # the terminal was closed
        return False
