"""The manual's recipe for Gunicorn: three nodes with four workers each, which are killed."""

import asyncio
import contextlib
import http.client
import itertools
import json
import random
import re
import threading
from concurrent.futures import ThreadPoolExecutor

import psutil
import pytest
from tests.examples.terminals import PAGES, Terminals, files_of, programs_of
from tests.support.eventually import eventually
from tests.support.soak import first_in_ci

from quorate.client.connection.access import Access
from quorate.client.connection.ask import NoAnswerError, ask

pytestmark = [pytest.mark.processes, pytest.mark.long]

NODES = (1, 2, 3)
CUSTOMERS = 8
PAYMENTS_PER_FAULT = 40
WORKER = Access(password="web")


class Site:
    """Each payment moves one cent to an account of its own, whose balance counts its effects."""

    def __init__(self, terminals):
        self.terminals = terminals
        self.paid, self.unanswered = [], []
        self.is_closing = threading.Event()
        self.nodes = {node: terminals.python("node.py", node) for node in NODES}
        self.servers = [self.start_gunicorn(node) for node in NODES]

    def start_gunicorn(self, node):
        line = re.search(r"^gunicorn .* --bind", (PAGES / "calls.md").read_text(), re.MULTILINE)
        address = f"127.0.0.{node}:{self.terminals.ports[7690]}"
        terminal = self.terminals.python("-m", *line[0].split(), address, "--no-control-socket")
        server = psutil.Process(terminal.pid)
        self.terminals.callback(lambda: (server.suspend(), kill(server.children())))
        return server

    def request(self, node, path, body=None):
        """Returns the status and the answer; None for both if the worker has died."""
        connection = http.client.HTTPConnection(f"127.0.0.{node}", self.terminals.ports[7690])
        try:
            connection.request("POST" if body else "GET", path, body and json.dumps(body))
            response = connection.getresponse()
            return response.status, json.loads(response.read())
        except OSError, http.client.HTTPException:
            return None, None
        finally:
            connection.close()

    def keep_paying(self, customer):
        """Every second customer has no keys, so only Quorate keeps its payments from doubling."""
        nodes = itertools.cycle(NODES)
        for number in itertools.count():
            if self.is_closing.is_set():
                return
            account = f"{customer}-{number}"
            key = account if customer % 2 else None
            order = {"source": "cash", "target": account, "cents": 1, "key": key}
            status, answer = self.request(next(nodes), "/pay", order)
            while key and status in {None, 503, 504} and not self.is_closing.is_set():
                status, answer = self.request(next(nodes), "/pay", order)
            assert status in {None, 503, 504} or answer["order"] == order
            (self.paid if status == 200 else self.unanswered).append(account)

    def wait_for_payments(self):
        goal = len(self.paid) + PAYMENTS_PER_FAULT
        eventually(lambda: len(self.paid) >= goal, "payments go on")

    def leader(self):
        for node in itertools.cycle(NODES):
            address = f"127.0.0.{node}:{self.terminals.ports[7630]}"
            with contextlib.suppress(NoAnswerError):
                leader = asyncio.run(ask(address, b"QUORATE.LEADER", timeout_s=60, access=WORKER))
                if leader == address.encode():
                    return node
        raise AssertionError

    def restart(self, *nodes):
        for node in nodes:
            self.nodes[node].kill()
        self.nodes |= {node: self.terminals.python("node.py", node) for node in nodes}

    def balance(self, account):
        status, answer = self.request(1, f"/balance/{account}")
        return 0 if status == 409 else answer["cents"]


def kill(processes):
    for process in processes:
        with contextlib.suppress(psutil.NoSuchProcess):
            process.kill()


@pytest.mark.parametrize("rounds", first_in_ci(1, 12))
def test_nothing_is_lost_or_doubled(tmp_path, monkeypatch, rounds):
    pytest.importorskip("gunicorn")
    monkeypatch.setenv("ADMIN_PASSWORD", "secret")
    monkeypatch.setenv("CALL_PASSWORD", "web")
    names = ["payments.py", "node.py", "web.py"]
    files = dict(zip(names, programs_of("calls.md")[-3:], strict=True))
    files |= {"bank.py": files_of("bank")["bank.py"], "http-port": "7690"}
    rng = random.Random(1)
    with ThreadPoolExecutor(CUSTOMERS) as pool, Terminals(tmp_path, files) as terminals:
        site = Site(terminals)
        terminals.callback(site.is_closing.set)
        eventually(lambda: all(len(each.children()) == 4 for each in site.servers), "workers run")
        customers = pool.map(site.keep_paying, range(CUSTOMERS))
        for number in range(1, rounds + 1):
            site.wait_for_payments()
            kill(rng.choice(site.servers).children())
            site.wait_for_payments()
            site.restart(*([site.leader()] if number % 4 else NODES))
        site.wait_for_payments()
        site.is_closing.set()
        list(customers)
        assert set(pool.map(site.balance, site.paid)) == {1}
        doubtful = [site.balance(account) for account in site.unanswered]
        assert set(doubtful) <= {0, 1}
        assert site.balance("cash") == -len(site.paid) - sum(doubtful)
        print(f"{len(site.paid)} paid; {sum(doubtful)} of {len(doubtful)} without an answer")
