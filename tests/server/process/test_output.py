"""Output that blocks or is refused does not block the process."""

import os
import time
from pathlib import Path

import pytest
from tests.integration.failures.stuck_output import StuckOutput
from tests.support.eventually import eventually

from quorate.server.process.output import EXIT_FLUSH_S, MAX_WAITING_BYTES, BackgroundOutput


@pytest.fixture
def stuck(tmp_path):
    pipe = StuckOutput(tmp_path / "pipe")
    yield pipe
    pipe.close()


def open_to_write(path):
    return BackgroundOutput(os.open(path, os.O_WRONLY))


def read_lines(stuck, last):
    """Reads up to this line."""
    text = ""

    def has_come():
        nonlocal text
        text += stuck.read()
        return text.endswith(f"{last}\n")

    eventually(has_come, f"the line {last!r} arrives")
    return text.lstrip("\n").splitlines()


def test_unread_lines_wait_in_order(tmp_path, stuck):
    output = open_to_write(tmp_path / "pipe")
    for number in range(1000):
        output.write(b"line %d\n" % number)
    assert read_lines(stuck, "line 999") == [f"line {number}" for number in range(1000)]


def test_dropped_lines_are_counted(tmp_path, stuck):
    output = open_to_write(tmp_path / "pipe")
    count = 3 * MAX_WAITING_BYTES // 1000
    for number in range(count):
        output.write(b"%d %s\n" % (number, b"x" * 1000))
    output.write(b"last\n")
    *lines, last = read_lines(stuck, "last")
    assert last == "last"
    expected = lost = 0
    for line in lines:
        if " WARNING " in line:
            assert "lines were lost here, from 20" in line
            lost += int(line.split()[2])
            expected += int(line.split()[2])
        else:
            assert int(line.split()[0]) == expected
            expected += 1
    assert expected == count
    kept_bytes = (count - lost) * 1000
    assert MAX_WAITING_BYTES / 2 < kept_bytes <= MAX_WAITING_BYTES + 1000


def test_exit_waits_briefly(tmp_path, stuck):
    output = open_to_write(tmp_path / "pipe")
    output.write(b"unread\n")
    began = time.perf_counter()
    output.finish(EXIT_FLUSH_S / 10)
    assert EXIT_FLUSH_S / 10 <= time.perf_counter() - began < EXIT_FLUSH_S
    assert read_lines(stuck, "unread") == ["unread"]
    output.finish(None)  # everything is written


def test_a_non_blocking_file(tmp_path, stuck):
    output = BackgroundOutput(os.open(tmp_path / "pipe", os.O_WRONLY | os.O_NONBLOCK))
    output.write(b"a\n" * 100_000 + b"last\n")
    assert read_lines(stuck, "last") == ["a"] * 100_000 + ["last"]


def test_refused_output_is_retried(tmp_path):
    os.mkfifo(tmp_path / "pipe")
    reader = os.open(tmp_path / "pipe", os.O_RDONLY | os.O_NONBLOCK)
    output = open_to_write(tmp_path / "pipe")
    os.close(reader)
    output.write(b"one\n")
    output.finish(None)  # returns at once, because the output is refused
    reader = os.open(tmp_path / "pipe", os.O_RDONLY | os.O_NONBLOCK)
    output.write(b"two\n")
    output.finish(None)
    assert os.read(reader, 100) == b"one\ntwo\n"
    os.close(reader)


def test_a_full_disk_delays_no_exit():
    output = open_to_write(Path("/dev/full"))
    output.write(b"nowhere to go\n")
    output.finish(None)
