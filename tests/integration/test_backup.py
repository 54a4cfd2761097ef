"""`quorate backup` of real clusters: under load, and with TLS."""

import contextlib
import random
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.cli.relay import relay
from tests.storage.backups import state_in, values_in
from tests.support.cluster import Connection, ProcessCluster, SteadyCluster
from tests.support.eventually import HANG_S, eventually
from tests.support.machines import Machines
from tests.support.running import error_of, quorate

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.cli.backups.download import download_backup
from quorate.client.clerk.blocking import Clerk
from quorate.client.connection.access import ANONYMOUS
from quorate.protocol.addresses import parse_address
from quorate.wire.resp_client import encode_command

pytestmark = [pytest.mark.processes, pytest.mark.long]

ACCOUNTS = [f"account:{number}" for number in range(200)]
OPENING_BALANCE = 1000
BALLAST = random.Random(1).randbytes(20_000)
LARGE = {f"large:{number}": BALLAST * 25 for number in range(16)}
"""Twice as much as a download requests at a time."""


def backup_from(servers, folder, timeout_s=HANG_S):
    return download_backup(servers, ANONYMOUS, folder, timeout_s=timeout_s)


class Teller:
    """Moves amounts between accounts through one node, and counts its transfers in a key."""

    def __init__(self, server):
        self.key = f"transfers:{server}"
        self.acknowledged = 0
        self._server = server

    def run(self, stop):
        rng = random.Random(self._server)
        with Connection(parse_address(self._server)) as client:
            while not stop.is_set():
                (source, sink), amount = rng.sample(ACCOUNTS, 2), rng.randrange(100)
                transfer = [("DECRBY", source, amount), ("INCRBY", sink, amount)]
                commands = [("MULTI",), *transfer, ("INCR", self.key), ("EXEC",)]
                client.send(b"".join(encode_command(*words) for words in commands))
                if isinstance(reply := client.replies(len(commands))[-1], list):
                    self.acknowledged = reply[-1]

    def wait_for_transfers(self):
        goal = self.acknowledged + 20
        eventually(lambda: self.acknowledged >= goal, "transfers go on")


@contextlib.contextmanager
def transfers(servers):
    tellers, stop = [Teller(server) for server in servers], threading.Event()
    with ThreadPoolExecutor(len(tellers)) as threads:
        running = [threads.submit(teller.run, stop) for teller in tellers]
        try:
            yield tellers
        finally:
            stop.set()
        for each in running:
            each.result()


@pytest.mark.soak
def test_every_node_gives_a_constant_sum_and_every_earlier_write(tmp_path):
    options = ("--max-raft-state=256KiB",)
    with Machines(tmp_path / "machines", serve_options=options) as machines:
        voters = machines.found(3)
        assert state_in(backup_from(machines.servers, tmp_path).path.read_bytes()).last_applied
        learner = machines.new(4)
        learner.start(f"--join={voters[0].client}")
        machines.wait_until_up(learner)
        machines.member("add", learner.client, "--learner")
        machines.wait_until_following(learner)
        with Clerk(machines.servers) as clerk:
            for account in ACCOUNTS:  # the ballast spreads the accounts over a long snapshot
                clerk.put(account, str(OPENING_BALANCE), timeout=HANG_S)
                clerk.put(f"ballast:{account}", BALLAST, timeout=HANG_S)
        with transfers([voter.client for voter in voters]) as tellers:
            for server in machines.servers:
                for teller in tellers:
                    teller.wait_for_transfers()
                before = {teller.key: teller.acknowledged for teller in tellers}
                backup = backup_from([server], tmp_path).path.read_bytes()
                balances = list(map(int, values_in(backup, *ACCOUNTS)))
                assert sum(balances) == OPENING_BALANCE * len(ACCOUNTS)
                assert set(balances) != {OPENING_BALANCE}
                for key, count in zip(before, values_in(backup, *before), strict=True):
                    assert int(count) >= before[key]


def test_followers_first_then_a_node_dies_then_the_majority(tmp_path):
    with ProcessCluster(tmp_path / "cluster") as cluster:
        cluster.start()
        with Clerk(cluster.servers) as clerk:
            for key, value in LARGE.items():
                clerk.put(key, value, timeout=HANG_S)
        leader, (dying, other) = cluster.leader(), cluster.followers()
        server_of = dict(zip(cluster.nodes, cluster.servers, strict=True))
        cluster.wait_until_caught_up()

        def kill(data):
            cluster.kill(dying)
            return data

        with relay(cluster.address(dying), after_bytes=100_000, then=kill) as address:
            saved = backup_from([server_of[leader], address, server_of[other]], tmp_path)
        assert dying not in cluster.local.running
        assert saved.server == server_of[other]
        assert values_in(saved.path.read_bytes(), *LARGE) == list(LARGE.values())

        cluster.kill(other)
        with pytest.raises(CommandFailure, match="no node has given a backup") as raised:
            backup_from(cluster.servers, tmp_path / "none.tar", timeout_s=1)
        assert raised.value.status == ExitStatus.UNAVAILABLE
        assert {each.name for each in tmp_path.iterdir()} == {"cluster", saved.path.name}


def test_tls_and_password(tmp_path):
    local = SteadyCluster.create(tmp_path / "cluster", nodes=1, secure=True)
    with contextlib.ExitStack() as stack:
        stack.callback(local.stop)
        local.start()
        access = local.access
        with Clerk(local.servers, password=access.password, tls=access.tls) as clerk:
            for key, value in LARGE.items():
                clerk.put(key, value, timeout=HANG_S)
        command = ("backup", tmp_path / "b.tar", "--servers", local.servers[0])
        assert "give --tls-dir" in error_of(quorate(*command))
        command += ("--tls-dir", local.tls_dir)
        assert "give --password-file" in error_of(quorate(*command))
        assert quorate(*command, env={"QUORATE_PASSWORD": access.password.decode()}).returncode == 0
    assert values_in((tmp_path / "b.tar").read_bytes(), *LARGE) == list(LARGE.values())
