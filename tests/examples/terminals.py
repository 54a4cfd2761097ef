"""Runs the programs of the examples and of the manual as a reader does, but on free ports."""

import contextlib
import re
import subprocess
import sys
from pathlib import Path

from tests.support.running import Lines

from quorate.runtime.net.local_ports import free_ports

ROOT = Path(__file__).parents[2]
EXAMPLES = ROOT / "examples"
PAGES = ROOT / "docs/develop/embedding"
_PORT = re.compile(r"\b7[56]\d\d\b")


def programs_of(page, directory=PAGES):
    return re.findall(r"```python\n(.*?)```", (directory / page).read_text(), re.DOTALL)


def files_of(example):
    return {path.name: path.read_text() for path in (EXAMPLES / example).glob("*.py")}


def edited(text, old, new):
    assert text.count(old) == 1, old
    return text.replace(old, new)


class Terminal:
    """A running program.

    Attributes:
        output: the lines that it prints.
    """

    def __init__(self, process):
        self._process = process
        self.pid = process.pid
        self.output = Lines(process.stdout)

    @property
    def is_running(self):
        return self._process.poll() is None

    def type(self, *lines):
        self._process.stdin.write("".join(f"{line}\n" for line in lines))
        self._process.stdin.flush()

    def kill(self):
        self._process.kill()
        self._process.wait()
        self._process.stdin.close()


class Terminals(contextlib.ExitStack):
    """A directory with programs. Leaving the context kills those that were started.

    Attributes:
        ports: for each port that the programs name, the free one that has taken its place.
    """

    def __init__(self, directory, files):
        super().__init__()
        self._directory = directory
        named = sorted({int(port) for text in files.values() for port in _PORT.findall(text)})
        self.ports = dict(zip(named, free_ports(len(named)), strict=True))
        for name, text in files.items():
            moved = _PORT.sub(lambda port: str(self.ports[int(port[0])]), text)
            (directory / name).write_text(moved)

    def python(self, *arguments, stderr=None):
        process = subprocess.Popen(
            [sys.executable, "-u", *map(str, arguments)],
            cwd=self._directory,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=stderr,
            text=True,
        )
        terminal = Terminal(process)
        self.callback(terminal.kill)
        return terminal
