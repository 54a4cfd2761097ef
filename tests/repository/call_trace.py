"""Records when some of Quorate's functions are called, in this process and in nodes.

`python call_trace.py DIRECTORY ARGUMENTS...` runs `quorate ARGUMENTS...`, and adds its calls to the
trace in that directory. Compiled code calls no profile function, so it leaves no trace.
"""

import contextlib
import json
import os
import sys
import threading
from pathlib import Path
from typing import NamedTuple

from quorate.cli.main import main


class Call(NamedTuple):
    process: int
    function: tuple[str, str]
    """The qualified name, and the file relative to the package."""


class CallTrace:
    """One file of calls, to which all processes append.

    Args:
        functions: the functions to record; None if another process has created the trace.
    """

    def __init__(self, directory, functions=None):
        self.directory = directory
        self._calls, chosen = directory / "calls", directory / "functions"
        if functions is not None:
            directory.mkdir()
            chosen.write_text(json.dumps(list(functions)))
        self._functions = set(map(tuple, json.loads(chosen.read_text())))

    @contextlib.contextmanager
    def recording(self):
        """Records the calls of this thread, and of those that start within the context."""
        names = {name for name, _ in self._functions}

        def note(frame, event, _argument):
            code = frame.f_code
            if event == "call" and code.co_qualname in names:
                function = code.co_qualname, code.co_filename.rpartition("/quorate/")[2]
                if function in self._functions:
                    with self._calls.open("a") as file:
                        file.write(json.dumps([os.getpid(), *function]) + "\n")

        threading.setprofile(note)
        sys.setprofile(note)
        try:
            yield
        finally:
            sys.setprofile(None)
            threading.setprofile(None)

    def calls(self):
        """Returns the calls since the last `clear`, in order."""
        *lines, _unfinished = self._calls.read_text().split("\n")
        return [Call(process, (name, file)) for process, name, file in map(json.loads, lines)]

    def clear(self):
        self._calls.write_text("")


if __name__ == "__main__":
    with CallTrace(Path(sys.argv.pop(1))).recording():
        main()
