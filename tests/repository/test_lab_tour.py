"""The tour in docs/internals/lab-tour.md is the path of a real `Append`, and its names exist."""

import ast
import re
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from tests.repository import call_trace
from tests.support.cluster import ProcessCluster
from tests.support.eventually import HANG_S, eventually
from tests.support.steady import steady

from quorate import Clerk
from quorate.lab.suite import SCENARIOS

ROOT = Path(__file__).parents[2]
TOUR = (ROOT / "docs/internals/lab-tour.md").read_text()
NAMED = r"`([\w.]+)`\s+in\s+`([\w/]+\.py)`"
PROPOSAL = ("Raft.propose", "raft/core.py")
LOOKUP = ("SessionTable._execute", "replica/sessions.py")
EXECUTION = ("append", "kv/commands/strings/basic.py")


def steps(heading):
    """Returns the function and the file of each numbered step in a section."""
    section = TOUR.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    found = re.findall(rf"^\d+\. {NAMED}", section, re.MULTILINE)
    assert len(found) == len(re.findall(r"^\d+\. ", section, re.MULTILINE)) > 0
    return found


def check_order(named, calls):
    remaining = iter(call.function for call in calls)
    for function in named:
        assert function in remaining, f"{function} did not run, or not in the tour's order"


def runs(function, calls):
    """Returns how often each process has called a function."""
    return Counter(call.process for call in calls if call.function == function)


def test_named_definitions_exist():
    for name, file in re.findall(NAMED, TOUR):
        scope = ast.parse((ROOT / "src/quorate" / file).read_text())
        for part in name.split("."):
            scope = next((each for each in scope.body if getattr(each, "name", "") == part), None)
            assert scope is not None, f"{file} does not define {name}"


def test_named_tests_exist():
    assert set(re.findall(r"\bTest\w+\d[A-D]\b", TOUR)) <= {each.name for each in SCENARIOS}


@pytest.mark.long
@pytest.mark.processes
@pytest.mark.interpreted
def test_append_and_its_retry_run_the_named_functions_in_order(tmp_path):
    first, retry = steps("One Append"), steps("The retry after a lost reply")
    trace = call_trace.CallTrace(tmp_path / "trace", {*first, *retry})
    program = steady(call_trace.__file__, str(trace.directory))
    with ProcessCluster(tmp_path / "cluster", program=program) as cluster, trace.recording():
        cluster.start()
        leader, followers = cluster.leader(), cluster.followers()
        with Clerk("{}:{}".format(*cluster.address(leader))) as clerk:
            clerk.put("k", "")
            cluster.wait_until_caught_up()
            trace.clear()
            assert clerk.append("k", "x") == 1
            cluster.wait_until_caught_up()
            check_order(first, trace.calls())
            trace.clear()

            with ThreadPoolExecutor() as pool, cluster.connect(leader) as operator:
                with cluster.paused(*followers):
                    length = pool.submit(clerk.append, "k", "y")
                    eventually(lambda: runs(PROPOSAL, trace.calls()), "the leader has proposed it")
                    assert operator.call("CLIENT", "KILL", "TYPE", "normal") >= 1
                assert length.result(HANG_S) == 2
            cluster.wait_until_caught_up()
            calls = trace.calls()
            check_order(retry, calls)
            processes = [cluster.local.pid(node) for node in cluster.nodes]
            assert all(runs(LOOKUP, calls)[process] >= 2 for process in processes)
            assert runs(EXECUTION, calls) == dict.fromkeys(processes, 1)
            assert clerk.get("k") == b"xy"
