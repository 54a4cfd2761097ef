"""What happens to the cluster: one fault at a time, and after each all nodes catch up."""

import itertools
import time
from collections import Counter

from tests.integration.compatibility.rolling import SHORT_LOG
from tests.support.eventually import HANG_S, eventually
from tests.support.steady import STEADY_QUORATE

UPGRADES_AT = (0.15, 0.3)
LEVEL_AT = 0.45
"""When the second and the third node are upgraded and the level is raised, as shares of the run."""
LOG_WITHOUT_ARCHIVE = "--max-raft-state=4MiB"
"""An old node holds no log for the archive. With this much, a restarted node needs no snapshot."""


def _log_option(machine):
    return SHORT_LOG if machine.program == STEADY_QUORATE else LOG_WITHOUT_ARCHIVE


class Faults:
    """Three nodes that start on the previous release; each archives once it is upgraded.

    Args:
        machines: with the nodes.
        store: the place of the archive.
        rng: chooses faults, nodes and pauses.
        seconds: the length of the run; pauses grow with it.

    Attributes:
        done: how often each thing has happened.
    """

    def __init__(self, machines, store, rng, seconds):
        self.done = Counter()
        self._machines = machines
        self._store = store
        self._rng = rng
        self._seconds = seconds
        self._longest_pause_s = min(4.0, seconds / 30)
        self._longest_outage_s = min(30.0, seconds / 5)
        self._skipped_index = 0
        """A node may have received a snapshot in place of the entries up to here."""
        self._new_numbers = itertools.count(4)
        self._faults = {
            "leader killed": self._kill_leader,
            "archive's writer killed": self._kill_writer,
            "follower killed": self._kill_follower,
            "all killed": self._kill_all,
            "node rejoined without its data": self._lose_disk,
            "node replaced by a new number": self._replace,
            "store unreachable": self._cut_store_off,
        }

    def run(self):
        """Goes on for the time of the run, and until each fault has happened."""
        began = time.perf_counter()
        milestones = [(share, self.upgrade) for share in UPGRADES_AT]
        milestones.append((LEVEL_AT, self._raise_level))
        deck = []
        while True:
            share = (time.perf_counter() - began) / self._seconds
            if milestones and share >= milestones[0][0]:
                milestones.pop(0)[1]()
                continue
            if share >= 1 and self._faults.keys() <= self.done.keys():
                return
            deck = deck or self._rng.sample(list(self._faults), len(self._faults))
            name = deck.pop()
            self._tell(name)
            self._faults[name]()
            self._settle()
            self._pause()

    def wait_for_archive(self):
        """Waits until the archive has all that is committed now; returns an index that it has."""
        goal = max(status.commit_index for status in eventually(self._statuses, "a node answers"))

        def reached():
            archives = [status.archive for status in self._statuses() if status.archive]
            return next((a.restorable_index for a in archives if a.restorable_index >= goal), None)

        return eventually(reached, f"the archive has index {goal}")

    # ------------------------------------------------------------------ the upgrade

    def upgrade(self):
        """Restarts the node that is next, once `quorate upgrade` allows it. It then archives."""
        machine = next(each for each in self._machines.all if each.program != STEADY_QUORATE)
        self._check(f"--node={machine.node}")
        self._tell("node upgraded")
        machine.stop()
        machine.program = STEADY_QUORATE
        machine.serve_options = (f"--archive={self._store.location}", "--enable-debug-command")
        machine.start(_log_option(machine))
        self._settle_after_snapshot(machine)

    def _raise_level(self):
        self._check()
        self._tell("level raised")
        self._machines.member("raise-level")
        self._settle()

    def _check(self, *options):
        servers = f"--servers={','.join(self._machines.servers)}"
        wait = f"--wait={HANG_S / 2}"
        ended = self._machines.quorate("upgrade", "--check", wait, servers, *options)
        assert ended.returncode == 0, ended

    # ------------------------------------------------------------------ faults

    def _kill_leader(self):
        self._kill(self._leader())

    def _kill_writer(self):
        """If no node writes just now, the victim is one that stands by."""
        archiving = eventually(
            lambda: [status for status in self._statuses() if status.archive], "a node archives"
        )
        node = max(archiving, key=lambda status: status.archive.is_writer).id
        self._kill(*(machine for machine in self._machines.all if machine.node == node))

    def _kill_follower(self):
        leader = self._leader()
        self._kill(self._rng.choice([m for m in self._machines.all if m is not leader]))

    def _kill_all(self):
        self._kill(*self._machines.all)

    def _kill(self, *victims):
        for machine in victims:
            machine.kill()
        self._pause()
        for machine in victims:
            machine.start(_log_option(machine))

    def _lose_disk(self):
        machine = self._destroy_one()
        self._start_empty(machine)
        self._machines.member("rejoin", machine.client, servers=self._others(machine))
        self._settle_after_snapshot(machine)

    def _replace(self):
        """The new node gets the addresses of the old one, so that all clients find it."""
        machine = self._destroy_one()
        self._machines.member("remove", machine.node)
        machine.node = next(self._new_numbers)
        self._start_empty(machine)
        self._machines.member("add", machine.client, servers=self._others(machine))
        self._settle_after_snapshot(machine)

    def _destroy_one(self):
        """Destroys one node's disk, without losing the only copy of an unarchived entry.

        Old nodes keep no entries for the archive, so their disks go first. A node that
        has received a snapshot lacks the entries before it, so those must be archived first.
        """
        eventually(
            lambda: all(
                status.archive.restorable_index >= self._skipped_index
                for status in self._statuses()
                if status.archive
            ),
            "the archive has the entries that a node has skipped",
        )
        old = [machine for machine in self._machines.all if machine.program != STEADY_QUORATE]
        machine = self._rng.choice(old or self._machines.all)
        machine.kill()
        machine.lose_data()
        self._pause()
        return machine

    def _start_empty(self, machine):
        machine.start(
            _log_option(machine), *(f"--join={other.client}" for other in self._others(machine))
        )
        self._machines.wait_until_up(machine)

    def _cut_store_off(self):
        """The nodes have to hold their logs meanwhile; often one of them is restarted too."""
        self._store.go_away()
        time.sleep(self._longest_outage_s * self._rng.uniform(0.5, 1))
        if self._rng.random() < 0.5:
            self._kill_writer()
            self._settle()
        self._store.come_back()

    # ------------------------------------------------------------------ between faults

    def _settle(self):
        """Waits until all nodes answer, and have applied what is committed now."""
        goal = max(status.commit_index for status in eventually(self._statuses, "a node answers"))

        def have_caught_up():
            statuses = self._statuses()
            return len(statuses) == len(self._machines.all) and all(
                status.leader is not None and status.last_applied >= goal for status in statuses
            )

        eventually(have_caught_up, "all nodes have caught up")

    def _settle_after_snapshot(self, machine):
        self._settle()
        self._skipped_index = machine.status().snapshot_index

    def _statuses(self):
        for machine in self._machines.all:
            assert machine.is_running, f"node {machine.node} has ended:\n{machine.log[-3000:]}"
        return self._machines.statuses(self._machines.all)

    def _leader(self):
        return self._machines.leader(self._machines.all)

    def _others(self, machine):
        return [other for other in self._machines.all if other is not machine]

    def _pause(self):
        time.sleep(self._rng.uniform(0, self._longest_pause_s))

    def _tell(self, event):
        self.done[event] += 1
        print(f"{time.strftime('%H:%M:%S', time.gmtime())} {event}", flush=True)
