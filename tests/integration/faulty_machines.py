"""A cluster of real processes with disks and connections that fail on command."""

import asyncio
import contextlib
import threading

from tests.integration.findings.observer import Observer, impatient
from tests.support.cluster import PATIENT_FOLLOWERS, Connection
from tests.support.machines import Machines

from quorate.cli.up.cluster_file import LocalMember
from quorate.protocol.addresses import parse_address
from quorate.runtime.net.local_ports import LOOPBACK, free_ports
from quorate.testing.proxies import Proxies
from quorate.verification.torture.faulty_disk import DiskControl, DiskFaults


def observe(machine):
    return Observer(machine.client, lambda: machine.log)


def connect(machine):
    return Connection(parse_address(machine.client))


def set_disk(machine, **faults):
    DiskControl(machine.data_dir).set_faults(DiskFaults(**faults))


class FaultyMachines(Machines):
    """Three `impatient` nodes behind proxies.

    Attributes:
        http: the address of each node's HTTP port.
    """

    def __init__(self, directory, *options):
        self._table = directory / "proxies.json"
        program = (*impatient("quorate.verification.torture.server"), str(self._table))
        super().__init__(directory, program, (*PATIENT_FOLLOWERS, *options))
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever)
        self._proxies = None
        self.http = {node: f"{LOOPBACK}:{port}" for node, port in enumerate(free_ports(3), 1)}

    def __enter__(self):
        self._thread.start()
        return self

    def __exit__(self, *details):
        with contextlib.ExitStack() as stack:
            stack.callback(self._loop.close)
            stack.callback(self._thread.join)
            stack.callback(self._loop.call_soon_threadsafe, self._loop.stop)
            stack.callback(lambda: self._run(self._proxies.close()))
            for machine in self.running:
                set_disk(machine)
            super().__exit__(*details)

    def start(self):
        """Founds the cluster; returns its leader and both followers."""
        machines = self.found(3, prepare=self._prepare)
        leader = self.leader(machines)
        followers = [machine for machine in machines if machine is not leader]
        for follower in followers:
            self.wait_until_following(follower)
        return leader, *followers

    def change_line(self, sender, receiver, change):
        """Calls `change` with the proxy for the messages of one node to another."""
        (proxy,) = self._proxies.one_way([sender.node], [receiver.node])
        self._loop.call_soon_threadsafe(change, proxy)

    def _prepare(self, machine):
        machine.serve_options = (*machine.serve_options, f"--listen-http={self.http[machine.node]}")
        if self._proxies is None:
            members = [LocalMember(id=m.node, client=m.client, peer=m.peer) for m in self.all]
            self._proxies = Proxies(members)
            self._run(self._proxies.open()).save(self._table)

    def _run(self, work):
        return asyncio.run_coroutine_threadsafe(work, self._loop).result()
