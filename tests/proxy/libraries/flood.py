"""Overloads a cluster through its proxy, with more slow scripts than it can execute in time."""

import contextlib
import itertools
import threading
from concurrent.futures import ThreadPoolExecutor

from benchmarks.harness.jobs.ledger import now_s
from tests.support.cluster import Connection

from quorate.client.core.pipelines.requests import FEW_SCRIPTS
from quorate.protocol.addresses import parse_address
from quorate.protocol.client_libraries import UNNAMED
from quorate.protocol.replies import ErrorReply
from quorate.wire.resp_client import encode_command

_PROFILES = ((0, 2), (0, 3), (7, 3), (8, 3))
"""The libraries' databases and protocols. The proxy has a separate queue for each pair."""
_CLIENTS = 240
_TIMEOUT_S = UNNAMED.timeout_us / 1e6
_SCRIPT = "if not redis.call('GET', KEYS[1]) then for _ = 1, 400000 do end end"
_OVER = "flood-is-over"
_PIPELINE = encode_command("EVAL", _SCRIPT, 1, _OVER) * FEW_SCRIPTS


class Flood(contextlib.ExitStack):
    """Clients that arrive one after another, and send their next pipeline after each reply.

    Attributes:
        overloaded: the profiles for which a write was rejected before the proxy's timeout.
    """

    def __init__(self, cluster, address):
        super().__init__()
        self.overloaded = set()
        self._cluster, self._address = cluster, tuple(parse_address(address))
        self._stopping = threading.Event()
        self._clients = []

    def start(self):
        pool = self.enter_context(ThreadPoolExecutor(_CLIENTS))
        self.callback(self._stop)
        for number, profile in zip(range(_CLIENTS), itertools.cycle(_PROFILES)):
            delay_s = number * _TIMEOUT_S / _CLIENTS
            self._clients.append(pool.submit(self._keep_calling, profile, delay_s))

    def has_filled_all_queues(self):
        return len(self.overloaded) == len(_PROFILES)

    def _stop(self):
        self._stopping.set()
        with self._cluster.connect(self._cluster.leader()) as node:
            for database, _ in _PROFILES:  # the queued scripts then take no time
                node.call("SELECT", database)
                node.call("SET", _OVER, 1)
        for client in self._clients:
            client.result()

    def _keep_calling(self, profile, delay_s):
        with Connection(self._address) as client:
            client.call("SELECT", profile[0])
            client.call("HELLO", profile[1])
            self._stopping.wait(delay_s)
            while not self._stopping.is_set():
                start_s = now_s()
                client.send(_PIPELINE)
                reply, *_ = client.replies(FEW_SCRIPTS)
                is_rejected = isinstance(reply, ErrorReply) and reply.code == "NOTEXECUTED"
                if is_rejected and now_s() - start_s < _TIMEOUT_S:
                    self.overloaded.add(profile)
