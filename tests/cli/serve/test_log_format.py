"""With `--log-format json`, every line of a node's output is a JSON object."""

import json
import subprocess
import sys
from datetime import UTC, datetime

import pytest
from tests.support.running import HANG_S, QUORATE, Lines, quorate

from quorate.runtime.net.local_ports import free_ports
from quorate.server.process.output import json_line, text_line

pytestmark = [pytest.mark.processes, pytest.mark.long]


def parse(line):
    """Returns the level and the message of a line."""
    fields = json.loads(line)
    assert list(fields) == ["time", "level", "message"]
    assert datetime.fromisoformat(fields["time"]).tzinfo == UTC
    return fields["level"], fields["message"]


def test_text_line():
    assert text_line(86_400.25, "INFO", "a b") == "1970-01-02T00:00:00.250Z INFO a b"


def test_text_from_clients_stays_text():
    text = 'a\n{"level": "ERROR"}\r\x1b[2J\u2028ü\\ %s'
    line = json_line(0, "INFO", f"{text}\udcff")
    assert line.isascii()
    assert line.isprintable()
    assert parse(line) == ("INFO", f"{text}\\udcff")


def test_a_node_from_start_to_stop(tmp_path):
    member = "--member=1=127.0.0.1:{},127.0.0.1:{}".format(*free_ports(2))
    options = ["--id=1", f"--data-dir={tmp_path}", '--initialize=a"b', member]
    node = subprocess.Popen(
        [*QUORATE, "serve", "--log-format", "json", *options],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )
    try:
        log = Lines(node.stdout)
        log.wait_for("became leader")
        node.terminate()
        log.wait_for("has stopped")
        assert node.wait(HANG_S) == 0
    finally:
        node.kill()
    lines = [*map(parse, log.seen)]
    assert lines[-1] == ("INFO", "node 1 has stopped")
    assert any('cluster a"b serves' in message for _, message in lines)


def test_a_fatal_error(tmp_path):
    client, peer = (f"127.0.0.1:{port}" for port in free_ports(2))
    options = ["--id=1", f"--data-dir={tmp_path}", f"--client={client}", f"--peer={peer}"]
    ended = quorate("serve", "--log-format=json", *options)
    ((level, message),) = map(parse, ended.stderr.splitlines())
    assert (ended.returncode, level) == (1, "ERROR")
    assert "holds no data of a node" in message


def test_lines_before_the_options_are_parsed():
    ended = quorate("serve", "--no-such", env={"QUORATE_LOG_FORMAT": "json", "QUORATE_IDD": "1"})
    assert [parse(line)[0] for line in ended.stderr.splitlines()] == ["WARNING", "ERROR"]
    assert ended.returncode == 2


def test_format_from_the_file(tmp_path):
    (tmp_path / "node.toml").write_text('log_format = "json"')
    ended = quorate("serve", "--id=0", f"--config={tmp_path / 'node.toml'}")
    assert "--id" in parse(ended.stderr)[1]


def test_lost_lines_and_a_crash():
    program = (
        "import logging\n"
        "from quorate.cli.common.log_format import start_log\n"
        "start_log('json')\n"
        "logging.info('x' * 2_000_000)\n"  # more than the buffer takes
        "assert False, 'a bug'"
    )
    ended = subprocess.run([sys.executable, "-c", program], capture_output=True, check=False)
    lines = [*map(parse, ended.stderr.splitlines())]
    assert any(level == "WARNING" and "lines were lost here" in text for level, text in lines)
    level, text = lines[-1]
    assert level == "CRITICAL"
    assert text.startswith("Traceback")
    assert text.endswith("AssertionError: a bug")
