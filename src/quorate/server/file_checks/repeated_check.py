"""A check of files that is repeated, in a thread, since a file system may hang."""

import asyncio
from collections.abc import Callable

from quorate.runtime.background import in_background

HANG_S = 30.0
"""A check that takes longer is a problem itself: a start would hang too."""


class RepeatedCheck:
    """Reports a problem when two runs in a row have found one.

    A file may be missing or half written while it is saved, so one failure is normal.

    Args:
        files: what the files are called in the message about a check that hangs.
        find_problem: returns the problem, or an empty text. It may block.
        hang_s: how long a check may take before that is reported as the problem.

    Attributes:
        problem: the reported problem; empty if there is none.
    """

    def __init__(
        self, files: str, find_problem: Callable[[], str], *, hang_s: float = HANG_S
    ) -> None:
        self._files = files
        self._find_problem = find_problem
        self._hang_s = hang_s
        self._has_failed = False
        self.problem = ""

    async def run(self) -> None:
        """Checks once, however long that takes."""
        hang = f"reading {self._files} takes more than {self._hang_s:g} s"
        timer = asyncio.get_running_loop().call_later(self._hang_s, self._report, hang)
        try:
            found = await in_background(self._find_problem)
        finally:
            timer.cancel()
        self._report(found if self._has_failed else "")
        self._has_failed = bool(found)

    def _report(self, problem: str) -> None:
        self.problem = problem
