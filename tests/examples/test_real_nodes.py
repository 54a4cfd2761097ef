"""The programs of the examples and of the manual's first page, on real processes."""

import random

import pytest
from tests.examples.proof.faults import GROWTH, Faults, prove
from tests.examples.terminals import Terminals, edited, files_of, programs_of

pytestmark = [pytest.mark.processes, pytest.mark.long]


def test_counter_counts_on_three_nodes(tmp_path):
    with Terminals(tmp_path, {"counter.py": programs_of("index.md")[0]}) as terminals:
        nodes = [terminals.python("counter.py", node) for node in (1, 2, 3)]
        first, second, third = sorted(int(terminal.output.wait_for("")) for terminal in nodes)
    assert 1 == first < second < third


def test_scheduler_runs_its_jobs(tmp_path):
    files = files_of("scheduler")
    files["serve.py"] = edited(files["serve.py"], "WORK_S = 5", "WORK_S = 0")
    with Terminals(tmp_path, files) as terminals:
        terminals.python("serve.py", 1)
        terminals.python("serve.py", 2)
        producer = terminals.python("serve.py", 3, "report.pdf")
        assert producer.output.wait_for("report.pdf is") == "report.pdf is done: rendered"


def test_bank_loses_and_doubles_nothing(tmp_path):
    plan = [Faults.kill_leader, Faults.kill_follower, Faults.replace_disk, *GROWTH]
    prove(tmp_path, plan, random.Random(1), customers=4, payments=20)
