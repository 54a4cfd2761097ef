"""Each recipe of the manual keeps its promise while the leading node is killed."""

import contextlib
import http.server
import os
import signal
import subprocess
import sys
import threading
from pathlib import Path
from queue import Queue

import pytest
from tests.support.eventually import HANG_S, eventually
from tests.support.running import Lines

from quorate import Clerk

pytestmark = [pytest.mark.processes, pytest.mark.long]

EXAMPLES = Path(__file__).parents[3] / "examples"


@pytest.fixture
def clerk(healed_cluster):
    with Clerk(healed_cluster.servers) as clerk:
        yield clerk


@pytest.fixture
def kill_node(healed_cluster):
    return lambda: healed_cluster.kill(healed_cluster.leader())


@pytest.fixture
def start(healed_cluster):
    """Starts examples, which end with the test. A process has its output as `lines`."""
    variables = os.environ | {"QUORATE_SERVERS": ",".join(healed_cluster.servers)}
    variables["no_proxy"] = "127.0.0.1"
    with contextlib.ExitStack() as stack:

        def start(name, *arguments):
            process = subprocess.Popen(
                [sys.executable, EXAMPLES / name, *arguments],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                env=variables,
                text=True,
            )
            for end in (process.stdin.close, process.wait, process.kill):
                stack.callback(end)
            process.lines = Lines(process.stdout)
            return process

        yield start


def test_the_daily_job_is_done_once_though_its_machine_dies(clerk, start, kill_node):
    first = start("daily_job.py", "monday")
    first.lines.wait_for("working")
    others = [start("daily_job.py", "monday") for _ in range(4)]
    for process in others:
        process.stdin.write("30\n12\n")
        process.stdin.close()
    eventually(lambda: clerk.list("quorate:lock:daily-report:queue").length() == 4, "all wait")
    first.kill()
    kill_node()
    endings = sorted(process.lines.wait_for("published") for process in others)
    assert endings == [*["already published"] * 3, "published"]
    assert [process.wait(HANG_S) for process in others] == [0] * 4
    assert clerk.get("report:monday") == b"42"


def test_a_paused_leader_is_replaced_and_schedules_nothing_more(clerk, start, kill_node):
    def tokens():
        return [int(job.split()[-1]) for job in clerk.list("jobs").slice()]

    client, old = start("leader.py"), start("leader.py", "old:80")
    client.lines.wait_for("the leader is old:80")
    eventually(tokens, "the old leader schedules")
    new = start("leader.py", "new:80")
    old.send_signal(signal.SIGSTOP)
    kill_node()
    client.lines.wait_for("the leader is new:80")
    eventually(lambda: len(set(tokens())) > 1, "the new leader schedules")
    old.send_signal(signal.SIGCONT)
    old.lines.wait_for("no longer leading")
    assert tokens() == sorted(tokens())
    new.send_signal(signal.SIGINT)
    client.lines.wait_for("the leader is old:80")


def test_the_configuration_is_reloaded_and_never_half_changed(clerk, start, kill_node):
    clerk.create_feed("config:")
    service = start("configuration.py")
    service.lines.wait_for("localhost:5432")
    for n in range(20):
        if n == 10:
            kill_node()
        clerk.transaction(
            lambda t, n=n: (t.put("config:host", f"db{n}"), t.put("config:port", str(n)))
        )
    service.lines.wait_for("db19:19")
    used = [line.split()[-1] for line in service.lines.seen[1:]]
    assert used == [each for n in range(20) if (each := f"db{n}:{n}") in used]


class Provider(http.server.BaseHTTPRequestHandler):
    """A payment provider that honours idempotency keys. It never answers its first request."""

    def do_POST(self):
        cents = self.rfile.read(int(self.headers["Content-Length"]))
        key = self.headers["Idempotency-Key"]
        is_first = not self.server.payments
        self.server.payments.setdefault(key, cents)
        self.server.requests.put(key)
        if is_first:
            self.rfile.read()  # until the worker has died
            return
        self.send_response(200)
        self.end_headers()
        self.wfile.write(f"receipt for {key}".encode())

    def log_message(self, *_):
        pass


@pytest.fixture
def provider():
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Provider) as server:
        server.payments, server.requests = {}, Queue()
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


def test_each_invoice_is_paid_once_though_a_worker_dies_after_paying(
    clerk, start, kill_node, provider
):
    url, invoices = f"http://127.0.0.1:{provider.server_port}", clerk.stream("invoices")
    for n in range(20):
        invoices.add({"number": str(n), "cents": str(100 + n)})
    first = start("payments.py", "first", url)
    assert provider.requests.get(timeout=HANG_S) == "invoice-0"
    first.kill()
    start("payments.py", "second", url)
    provider.requests.get(timeout=HANG_S)
    kill_node()
    eventually(lambda: invoices.length() == 0, "all invoices are settled")
    assert provider.payments == {f"invoice-{n}": b"cents=%d" % (100 + n) for n in range(20)}
    assert clerk.hash("receipts").get_all() == {
        b"%d" % n: b"receipt for invoice-%d" % n for n in range(20)
    }

    provider.payments = {"forgotten": b""}
    invoices.add({"number": "0", "cents": "100"})
    eventually(lambda: invoices.length() == 0, "the repeated invoice is settled")
    assert provider.payments == {"forgotten": b""}
