"""`quorate demo`, and its check of what the servers have."""

import re
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.support.running import quorate

from quorate.verification.demo.workload import KeyAppends, WrongAppends, total, verify


@pytest.mark.long
@pytest.mark.processes
def test_demo_passes():
    ended = quorate("demo")
    story = ended.stdout.decode()
    assert ended.stderr == b""
    assert ended.returncode == 0, story
    for event in (
        r"three servers start as processes \d+, \d+, \d+",
        r"kill -9 of process \d+: node \d, the leader, is dead",
        r"node \d was elected for term \d+",
        r"service paused for \d+\.\d\d s",
        r"node \d has caught up",
        r"kill -9 of all three at once",
        r"appends are acknowledged again, \d+\.\d\d s after the kill",
        r"\n +0  lost",
        r"\n +0  doubled",
        r"PASSED",
    ):
        assert re.search(event, story), event
    acknowledged = re.search(r"([\d,]+)  appends acknowledged", story)
    assert acknowledged is not None
    assert int(acknowledged[1].replace(",", "")) >= 5_000
    directory = re.search(r"with data in (\S+)", story)
    assert directory is not None
    assert not Path(directory[1]).exists()


# --------------------------------------------------------------------- verification


def record(*, sent=4, unknown=(), refused=()):
    other = {*unknown, *refused}
    acknowledged = [number for number in range(1, sent + 1) if number not in other]
    return KeyAppends(b"k", sent, acknowledged, list(unknown), list(refused))


@pytest.mark.parametrize(
    ("known", "value", "tally"),
    [
        (record(), b"k.1;k.2;k.3;k.4;", WrongAppends()),
        (record(sent=0), b"", WrongAppends()),
        (record(unknown=(2,)), b"k.1;k.3;k.4;", WrongAppends()),
        (record(unknown=(2,)), b"k.1;k.2;k.3;k.4;", WrongAppends()),
        (record(refused=(2,)), b"k.1;k.3;k.4;", WrongAppends()),
        (record(), b"k.1;k.3;k.4;", WrongAppends(lost=1)),
        (record(), b"", WrongAppends(lost=4)),
        (record(), b"k.1;k.2;k.2;k.3;k.4;", WrongAppends(doubled=1)),
        (record(), b"k.1;k.2;k.3;k.4;k.1;k.1;", WrongAppends(doubled=2, misplaced=1)),
        (record(unknown=(2,)), b"k.1;k.2;k.2;k.3;k.4;", WrongAppends(doubled=1)),
        (record(), b"k.1;k.3;k.2;k.4;", WrongAppends(misplaced=1)),
        (record(refused=(2,)), b"k.1;k.2;k.3;k.4;", WrongAppends(unexpected=1)),
        (record(), b"k.1;k.2;k.3;k.4;k.5;", WrongAppends(unexpected=1)),
        (record(), b"k.1;k.2;k.3;k.4;j.1;", WrongAppends(unexpected=1)),
        (record(), b"k.1;k.2;k.3;k.4;k.", WrongAppends(unexpected=1)),
    ],
)
def test_value_is_compared_with_replies(known, value, tally):
    assert verify(known, value) == tally
    assert tally.is_clean == (tally == WrongAppends())


@pytest.mark.long
@given(st.integers(1, 50), st.data())
def test_each_lost_or_doubled_append_is_found(sent, data):
    known = record(sent=sent)
    elements = [known.element(number) for number in range(1, sent + 1)]
    assert verify(known, b"".join(elements)).is_clean
    position = data.draw(st.integers(0, sent - 1))
    if data.draw(st.booleans()):
        del elements[position]
    else:
        elements.insert(data.draw(st.integers(0, sent)), elements[position])
    assert not verify(known, b"".join(elements)).is_clean


def test_tallies_are_added():
    assert total(
        [WrongAppends(lost=1), WrongAppends(doubled=2), WrongAppends(lost=3)]
    ) == WrongAppends(lost=4, doubled=2)
