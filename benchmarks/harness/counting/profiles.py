"""Reads the files of callgrind (valgrind's manual, "Callgrind Format Specification")."""

import re
from collections import Counter
from pathlib import Path
from typing import NamedTuple

OPTIONS = ("--tool=callgrind", "--instr-atstart=no", "--compress-strings=no")
_RECURSION = re.compile(r"'\d+$")


class Profile(NamedTuple):
    """The instructions of a process, by function.

    Attributes:
        own: those in the function itself.
        inclusive: those in the function and in all that it calls, without recursive calls.
    """

    own: Counter[str]
    inclusive: Counter[str]


def read_total(path: Path) -> int:
    """Returns the instructions of all functions, much faster than `read_profile`."""
    return int(path.read_bytes().rpartition(b"totals:")[2])


def read_profile(path: Path) -> Profile:
    """Reads a file that was written with `OPTIONS`."""
    profile = Profile(Counter(), Counter())
    library, function, is_recursive, is_call = "", "", False, False
    for line in path.read_text().splitlines():
        if line.startswith("ob="):
            library = Path(line.removeprefix("ob=")).name
        elif line.startswith("fn="):
            function, is_recursive = _RECURSION.subn("", line.removeprefix("fn="))
            if function.startswith("0x"):
                function = f"(without a name, in {library})"
        elif line.startswith("calls="):
            is_call = True
        elif line and line[0] in "0123456789+-*":
            instructions = int(line.partition(" ")[2] or 0)
            if not is_call:
                profile.own[function] += instructions
            if not is_recursive:
                profile.inclusive[function] += instructions
            is_call = False
    return profile
