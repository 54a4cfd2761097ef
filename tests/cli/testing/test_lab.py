"""`quorate lab`: what it prints, how it checks histories, and how it continues a long run."""

import os
import re
import subprocess
import sys
import time
from functools import partial

import msgspec
import pytest
from click.testing import CliRunner

from quorate.checker import Kind, Operation
from quorate.lab.command import lab, print_failure, print_summary, print_verdict
from quorate.lab.environment.world import Edition
from quorate.lab.kv.clients import ClientHistory
from quorate.lab.planned_runs import PlannedRun, Record, run_one_after_another
from quorate.lab.runner import ClockKind, Judgement, LabOutcome, UnjudgedRun
from quorate.lab.suite import SCENARIOS, VARIANTS

BACKUP = PlannedRun(
    name="TestBackup2B",
    variant="production",
    seed=17,
    clock=ClockKind.VIRTUAL,
    edition=Edition.Y2018,
)


@pytest.fixture
def run_lab(tmp_path, monkeypatch):
    """Runs `quorate lab` in an empty directory."""
    monkeypatch.chdir(tmp_path)
    return lambda *arguments: CliRunner().invoke(lab, [str(each) for each in arguments])


def outcome(failure=None):
    return LabOutcome(
        name=BACKUP.name,
        variant=BACKUP.variant,
        seed=BACKUP.seed,
        lines=[],
        results=[],
        failure=failure,
        details="",
        duration_us=12_340_000,
        trace=0,
    )


def test_one_test_prints_lines_and_verdict(run_lab):
    ended = run_lab("BasicAgree", "--variant", "production")
    assert ended.exit_code == 0, ended.output
    lines = ended.output.splitlines()
    assert lines[:2] == ["--- Raft with PreVote and CheckQuorum", "Test (2B): basic agreement ..."]
    assert lines[2].startswith("  ... Passed --   0.")
    assert lines[3] == "PASS"
    assert lines[4].startswith("ok  quorate/lab  ")


@pytest.mark.long
def test_several_tests_print_in_order(run_lab):
    ended = run_lab("2A", "BasicAgree")
    assert ended.exit_code == 0, ended.output
    titles = [line for line in ended.output.splitlines() if line.startswith("Test")]
    expected = [
        "Test (2A): initial election ...",
        "Test (2A): election after network failure ...",
        "Test (2A): multiple elections ...",
        "Test (2B): basic agreement ...",
    ]
    assert titles == 3 * expected


@pytest.mark.long
def test_real_clock_runs_each_test_once(run_lab):
    ended = run_lab("SnapshotSize", "--clock", "real")
    assert ended.exit_code == 0, ended.output
    assert [line for line in ended.output.splitlines() if line.startswith(("---", "Test"))] == [
        f"--- {VARIANTS['clerk']}",
        "Test: snapshot size is reasonable (3B) ...",
    ]


def test_unknown_test_is_a_usage_error(run_lab):
    ended = run_lab("9Z")
    assert ended.exit_code == 2
    assert "no lab test matches '9Z'" in ended.output


@pytest.mark.long
def test_many_seeds_end_with_summary(run_lab, tmp_path):
    ended = run_lab("BasicAgree", "--count", 3)
    assert ended.exit_code == 0, ended.output
    rows = [line.split() for line in ended.output.splitlines() if line.startswith("TestBasic")]
    assert [row[:4] for row in rows] == [
        ["TestBasicAgree2B", "figure2", "3", "0"],
        ["TestBasicAgree2B", "production", "3", "0"],
        ["TestBasicAgree2B", "compacted", "3", "0"],
    ]
    assert list(tmp_path.iterdir()) == [], "the record was not removed"


@pytest.mark.long
def test_killed_run_leaves_no_process(tmp_path):
    path = tmp_path / "record"
    command = [sys.executable, "-m", "quorate.cli", "lab", "Figure8", "--count", "200"]
    with subprocess.Popen([*command, "--record", path], stdout=subprocess.PIPE) as running:
        while not (path.exists() and path.stat().st_size):
            assert running.poll() is None
            time.sleep(0.05)
        running.kill()
        # Its workers have the pipe open too, so this returns when the last of them has ended.
        output, _ = running.communicate()
    assert b"PASS" not in output


def test_failure_has_command_to_repeat_it(capsys):
    print_failure(BACKUP, outcome("expected one leader, got none"))
    assert capsys.readouterr().out.splitlines() == [
        "--- FAIL: TestBackup2B (12.34s)",
        "    expected one leader, got none",
        "    seed 17; run it again with: quorate lab TestBackup2B --variant production --seed 17",
    ]


def test_summary_and_verdict_count_failures(capsys):
    passed = msgspec.structs.replace(outcome(), largest_raft_state=1_311)
    outcomes = [(BACKUP, outcome("no")), (BACKUP, passed)]
    print_summary(outcomes)
    print_verdict(outcomes, 1.5)
    lines = capsys.readouterr().out.splitlines()
    assert lines[1].split() == [
        "TestBackup2B",
        "production",
        "2",
        "1",
        "12.3",
        "to",
        "12.3",
        "1311",
    ]
    assert lines[-2:] == ["FAIL", "FAIL  quorate/lab  1.500s (24.7 s of virtual time)"]


def test_every_variant_has_a_heading():
    assert {scenario.variant for scenario in SCENARIOS} == set(VARIANTS)


# --------------------------------------------------------------------- the record


@pytest.mark.long
def test_recorded_outcome_is_not_run_again(run_lab, tmp_path):
    path = tmp_path / "record"
    with Record(path) as record:
        record.add(BACKUP, outcome("planted in the record"))
    ended = run_lab(
        "Backup", "--variant", "production", "--seed", 16, "--count", 2, "--record", path
    )
    assert ended.exit_code == 1
    assert "planted in the record" in ended.output
    with Record(path) as record:
        assert {planned.seed for planned in record.done} == {16, 17}
        assert record.done[BACKUP].failure is not None


@pytest.mark.long
def test_cut_off_line_is_dropped(tmp_path):
    path = tmp_path / "record"
    with Record(path) as record:
        record.add(BACKUP, outcome())
    whole = path.read_bytes()
    path.write_bytes(whole + whole[:50])
    with Record(path) as record:
        assert list(record.done) == [BACKUP]
    assert path.read_bytes() == whole


@pytest.mark.long
def test_outcome_of_other_code_is_ignored(tmp_path):
    path = tmp_path / "record"
    with Record(path) as record:
        record.add(BACKUP, outcome())
    line = path.read_bytes()
    path.write_bytes(line.replace(line[9:17], b"00000000"))
    with Record(path) as record:
        assert record.done == {}


@pytest.mark.long
def test_other_file_is_refused_and_kept(run_lab, tmp_path):
    path = tmp_path / "notes"
    path.write_text("my notes\n")
    ended = run_lab("BasicAgree", "--record", path)
    assert ended.exit_code != 0
    assert "is not a record of `quorate lab`" in str(ended.exception)
    assert path.read_text() == "my notes\n"


# --------------------------------------------------------------------- histories


@pytest.fixture
def wrong_reads(monkeypatch):
    """Records a value that was never written for each read, while the test itself passes."""
    record = ClientHistory.record

    def record_wrong_read(history, kind, key, argument, result, **times):
        result = "never written" if kind is Kind.GET else result
        record(history, kind, key, argument, result, **times)

    monkeypatch.setattr(ClientHistory, "record", record_wrong_read)


@pytest.mark.usefixtures("wrong_reads")
@pytest.mark.parametrize("clock", list(ClockKind))
@pytest.mark.long
def test_illegal_history_fails_the_run(run_lab, monkeypatch, tmp_path, clock):
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    ended = run_lab("UnreliableOneKey", "--variant", "clerk", "--seed", 5, "--clock", clock)
    assert ended.exit_code == 1
    lines = ended.output.splitlines()
    assert lines[1] == "Test: concurrent append to same key, unreliable (3A) ..."
    assert lines[2].startswith("  ... Passed --")
    assert re.fullmatch(r"--- FAIL: TestUnreliableOneKey3A \(\d+\.\d\ds\)", lines[3])
    assert lines[4] == "    history is not linearizable"
    assert lines[5].startswith('    key "k": Nothing explains client 0\'s get → "never written"')
    assert lines[-4].startswith("    info: wrote history visualization to ")
    (page,) = tmp_path.iterdir()
    assert lines[-4].endswith(str(page))
    assert "never written" in page.read_text("utf-8")
    replay = "quorate lab TestUnreliableOneKey3A --variant clerk --seed 5"
    option = " --clock real" if clock is ClockKind.REAL else ""
    assert lines[-3] == f"    seed 5; run it again with: {replay}{option}"
    assert lines[-2] == "FAIL"


@pytest.mark.long
def test_histories_are_checked_before_the_verdict(run_lab):
    ended = run_lab("UnreliableOneKey", "--variant", "clerk", "--clock", "real")
    assert ended.exit_code == 0, ended.output
    lines = ended.output.splitlines()
    assert lines[-3] == "linearizable: the histories of 1 run, 52 operations"
    assert lines[-2] == "PASS"


FIRST, SECOND = (
    PlannedRun(name=name, variant="clerk", seed=1, clock=ClockKind.REAL, edition=Edition.Y2018)
    for name in ("First", "Second")
)


def judge_until_pipe_closes(pipe, _histories):
    with pipe.open() as other_end:  # waits until the second test opens it, too
        other_end.read()
    return Judgement(operations=0, failure=f"judged by process {os.getpid()}", details="")


@pytest.mark.long
def test_other_process_judges_during_next_test(tmp_path):
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)

    def play(planned):
        if planned == FIRST:
            put = Operation(client="1", kind=Kind.PUT, key=b"k", argument=b"", called=1)
            return UnjudgedRun(outcome=outcome(), histories=[[put]])
        with pipe.open("w"):  # waits until the first test is being judged
            return UnjudgedRun(outcome=outcome("failed by itself"), histories=[])

    judge = partial(judge_until_pipe_closes, pipe)
    found = dict(run_one_after_another([FIRST, SECOND], play, judge))
    assert found[SECOND].failure == "failed by itself"
    judged = re.fullmatch(r"judged by process (\d+)", str(found[FIRST].failure))
    assert judged is not None
    assert int(judged[1]) != os.getpid()


@pytest.mark.long
def test_interruption_does_not_wait_for_judge(tmp_path):
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    opened = []

    def play(planned):
        if planned == FIRST:
            return UnjudgedRun(outcome=outcome(), histories=[[]])
        opened.append(pipe.open("w"))  # waits until the first test is being judged
        raise KeyboardInterrupt

    judge = partial(judge_until_pipe_closes, pipe)
    with pytest.raises(KeyboardInterrupt):
        list(run_one_after_another([FIRST, SECOND], play, judge))
    # The judge could not end by itself before this.
    opened[0].close()
