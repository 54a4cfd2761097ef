"""The nodes of the example bank, as real processes."""

import asyncio
import contextlib
import http.client
import json
import shutil
from http import HTTPStatus

from tests.examples.terminals import Terminals, edited, files_of
from tests.support.eventually import HANG_S, eventually

from quorate import NotExecutedError, OutcomeUnknownError
from quorate.client.connection.ask import ask_statuses, leader_among

ADMIN_PORT, HTTP_PORT = 7620, 7680  # as in the example
WITH_SHORT_LOG = """
from functools import partial
import logging

from quorate.node.settings import NodeSettings
from quorate.replica.settings import SnapshotSettings

logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s")
settings = NodeSettings(snapshots=SnapshotSettings(max_raft_state=32 * 1024))
EmbeddedNode = partial(EmbeddedNode, settings=settings)
"""
"""So that kills meet snapshots, and nodes catch up by them."""


class BankNodes(contextlib.AbstractContextManager):
    """Starts, kills and asks the nodes.

    Attributes:
        releases: the release that each member runs, or will run at its next start.
    """

    def __init__(self, directory):
        files = files_of("bank")
        main = 'if __name__ == "__main__":'
        first = edited(files.pop("serve.py"), main, WITH_SHORT_LOG + main)
        files["serve_1.py"] = first
        files["serve_2.py"] = edited(
            first, "from bank import Bank, ", "from bank_v2 import Bank\nfrom bank import "
        )
        self._directory = directory
        self._terminals = Terminals(directory, files)
        self._running = {}
        self.releases = dict.fromkeys((1, 2, 3), 1)

    def __exit__(self, *_):
        self._terminals.close()

    @property
    def members(self):
        return list(self.releases)

    def start(self, node):
        with (self._directory / f"node-{node}.log").open("a") as log:
            program = f"serve_{self.releases[node]}.py"
            self._running[node] = self._terminals.python(program, node, stderr=log)

    def kill(self, node):
        self._check_running()
        self._running.pop(node).kill()

    def empty_disk(self, node):
        shutil.rmtree(self._directory / f"bank-{node}")

    def wait_until_whole(self):
        """Waits until all members vote and have caught up; returns the leader's status."""
        return eventually(self._leader_of_all, "all members vote and follow one leader")

    def _leader_of_all(self):
        self._check_running()
        port = self._terminals.ports[ADMIN_PORT]
        addresses = [f"127.0.0.{node}:{port}" for node in self.members]
        statuses = asyncio.run(ask_statuses(addresses, timeout_s=5))
        leader = leader_among(statuses)
        if leader is None or None in statuses or not leader.configuration_is_committed:
            return None
        voters = {each.data_id for each in leader.members if each.votes and not each.is_far_behind}
        is_whole = all(each.data_id in voters and each.leader == leader.id for each in statuses)
        return leader if is_whole else None

    def _check_running(self):
        for node, terminal in self._running.items():
            log = (self._directory / f"node-{node}.log").read_text()
            assert terminal.is_running, f"node {node} has ended:\n{log[-3000:]}"
            assert "Traceback" not in log, f"node {node} has failed:\n{log[-3000:]}"

    def call(self, node, method, **arguments):
        """Calls the bank by HTTP. Any refusal by the bank is an `AssertionError`."""
        port = self._terminals.ports[HTTP_PORT]
        connection = http.client.HTTPConnection(f"127.0.0.{node}", port, timeout=HANG_S)
        with contextlib.closing(connection):
            try:
                connection.request("POST", f"/{method}", json.dumps(arguments))
                response = connection.getresponse()
                answer = json.loads(response.read())
            except ConnectionRefusedError as error:
                raise NotExecutedError(str(error)) from error
            except (ConnectionError, http.client.HTTPException) as error:
                raise OutcomeUnknownError(str(error)) from error
        if response.status == HTTPStatus.SERVICE_UNAVAILABLE:
            raise NotExecutedError(answer)
        if response.status == HTTPStatus.GATEWAY_TIMEOUT:
            raise OutcomeUnknownError(answer)
        assert response.status == HTTPStatus.OK, f"{method}({arguments}) on node {node}: {answer}"
        return answer
