"""`Simulation` as a user meets it: from pytest, from a script, and with other processes."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from tests.support.eventually import HANG_S
from tests.testing.classes.runs import Tally, client_of

from quorate import Replicated, command
from quorate.testing import Simulation, SimulationError

ROOT = Path(__file__).parents[3]
CLIENTS = [client_of(Tally)]


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({"clients": []}, "at least one client"),
        ({"clients": [None]}, "a client is an `async def"),
        ({"nodes": 0}, "nodes must be a number from 1 to 7"),
        ({"seconds": 0.5}, "seconds must be a whole number"),
        ({"seeds": 0}, "at least one seed"),
        ({"invariant": CLIENTS[0]}, "must be a plain `def`"),
        ({"upgrade_to": Tally}, "upgrade_to needs a later version"),
        ({"upgraded_clients": CLIENTS}, "needs upgrade_to"),
    ],
)
def test_wrong_argument_is_refused(options, text):
    with pytest.raises((TypeError, ValueError), match=text):
        Simulation().run(Tally, **{"clients": CLIENTS} | options)


@pytest.mark.long
def test_order_of_a_set_is_found_in_a_class_of_a_test_function(tmp_path):
    class Pool(Replicated):
        taken: list[str] = []  # noqa: RUF012

        @command
        def check(self) -> None:
            assert self.taken, "this is equal in all processes"

        @command
        def take(self) -> None:
            self.taken = list(set("abcdefgh"))

    async def client(node):
        try:
            await node.call(Pool.check)
        except AssertionError:
            await node.call(Pool.take)

    with pytest.raises(SimulationError) as failed:
        Simulation(pages=tmp_path).run(Pool, clients=[client], nodes=1, seconds=1, seeds=1)
    assert str(failed.value).startswith("take() leaves another state in another process.")
    assert re.search(r"^> .* take\(\)  \(by client 1\)", str(failed.value), re.MULTILINE)
    assert failed.value.page.parent.parent == tmp_path


def shell(command, directory):
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    variables = {"PATH": path, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTHONHASHSEED": "random"}
    variables["PYTEST_ADDOPTS"] = "-p quorate.testing.pytest_plugin --basetemp=temporary"
    return subprocess.run(
        command,
        shell=True,
        cwd=directory,
        env=os.environ | variables,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=HANG_S,
        check=False,
    ).stdout


def example_of_the_manual():
    page = (ROOT / "docs/develop/embedding/index.md").read_text()
    return re.search(r"`test_seats.py`.*?```python\n(.*?)```", page, re.DOTALL)[1], page


@pytest.mark.soak
def test_example_of_the_manual_fails_as_shown_and_its_line_replays_it(tmp_path):
    example, page = example_of_the_manual()
    (tmp_path / "test_seats.py").write_text(example)
    first = shell("pytest test_seats.py", tmp_path)
    report = re.search(r"SimulationError: (.*?Replay: ([^\n]*))", first, re.DOTALL)
    assert report[1].partition("(")[0] in page
    assert report[1] in shell(report[2], tmp_path)


@pytest.mark.long
def test_mended_example_of_the_manual_passes_as_a_script(tmp_path):
    example, _ = example_of_the_manual()
    mended = example.replace("def book(self, guest: str) -> None:\n", MENDED)
    script = f"from quorate.testing import Simulation\n{mended}\n{MAIN}"
    (tmp_path / "seats.py").write_text(script)
    assert shell("QUORATE_SEEDS=1 python seats.py", tmp_path) == "passed\n"


MENDED = """def book(self, guest: str) -> None:
        if len(self.guests) == SEATS:
            return
"""
MAIN = """
if __name__ == "__main__":
    test_no_overbooking(Simulation())
    print("passed")
"""
