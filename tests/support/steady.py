"""Runs nodes that hold an election only when a test causes one.

On a busy machine, any process may be silent for longer than the election timeout. A *steady* node
therefore trusts an open link:

- A follower keeps its leader while the link between them is open.
- A leader stays in office while it has open links to a majority.

Killing, stopping or removing a node closes its links, so an election follows at once. If a test
causes an election by silence, such as a pause or a partition, it needs `real_timeouts`. So does a
test that times an election, because a steady node without a leader campaigns early.

Only Raft's election timeout changes. Retries, findings and everything else that a node derives from
`--election-timeout-ms` keep their values, which a longer option would stretch too.

A busy machine really starves its nodes, so a steady node also omits the findings about slow CPUs,
unless the environment variable `REPORTS_SLOWNESS` is set.

This file is also the program that runs such a node. It must also work with the last two releases.
"""

# ruff: noqa: SLF001 - the product has no interface for changing a timeout while it runs

import asyncio
import contextlib
import os
import runpy
import sys
import tempfile
from pathlib import Path

from msgspec.structs import force_setattr, replace

REPORTS_SLOWNESS = "REPORTS_SLOWNESS"
_SWITCH = Path(tempfile.gettempdir(), f"quorate-real-timeouts-{os.urandom(8).hex()}")
"""While this file exists, the nodes that this process has started use their real timeouts."""
_LONG_US = 30_000_000
_SHORT_US = 500_000
"""The longest timeout without a leader, so that a cluster starts soon whatever its options."""
_CHECK_EVERY_S = 0.05


def steady(*arguments, python=(sys.executable, "-P")):
    """Returns a command like `python ARGUMENTS...`, in which `quorate serve` runs a steady node.

    The arguments start with `-m MODULE`, `-c CODE` or a script. The default is `quorate` itself.
    """
    return (*python, __file__, str(_SWITCH), *(arguments or ("-m", "quorate.cli")))


STEADY_QUORATE = steady()
"""The `quorate` command with which tests start nodes."""


@contextlib.contextmanager
def real_timeouts():
    """Makes all steady nodes of this process behave like ordinary nodes within the context.

    Running nodes notice the start and the end of the context within `_CHECK_EVERY_S`.
    """
    with contextlib.ExitStack() as stack:
        if not _SWITCH.exists():
            _SWITCH.touch()
            stack.callback(_SWITCH.unlink)
        yield


# ---------------------------------------------------------------------- in the node's process


class _ElectionTimeout:
    """Adjusts the election timeout of one running node to the state of its links."""

    def __init__(self, driver, linked, switch):
        self._driver, self._linked, self._switch = driver, linked, switch
        self._raft = raft = driver._node.raft
        self._settings = raft._settings = replace(raft._settings)  # the node keeps the original
        self._real_us = self._settings.election_timeout_us
        linked.add(raft.me)
        if not switch.exists() and raft.configuration.is_majority({raft.me}):
            raft._role.election_deadline = raft._now  # the only voter need not wait

    def follow_links(self):
        if self._driver._stopped:
            return
        raft, is_steady = self._raft, not self._switch.exists()
        stays = is_steady and raft.is_leader and raft.configuration.is_majority(self._linked)
        force_setattr(self._settings, "check_quorum", not stays)
        self._set(self._steady_us() if is_steady else self._real_us)
        asyncio.get_running_loop().call_later(_CHECK_EVERY_S, self.follow_links)

    def _steady_us(self):
        raft = self._raft
        if raft.is_leader:  # with a long timeout, it would report a dead member as in touch
            has_all = all(member.id in self._linked for member in raft.configuration.members)
            return _LONG_US if has_all else self._real_us
        if raft.leader is not None and raft._role.heard_leader_at is not None:
            return _LONG_US  # Raft itself resets `heard_leader_at` when the link closes
        return min(self._real_us, _SHORT_US)

    def _set(self, timeout_us):
        raft = self._raft
        if timeout_us == self._settings.election_timeout_us:
            return
        force_setattr(self._settings, "election_timeout_us", timeout_us)
        raft._election_timeout_us = timeout_us
        if not raft.is_leader:
            role, choose = raft._role, max if timeout_us == _LONG_US else min
            role.election_deadline = choose(role.election_deadline, raft._new_election_deadline())
        self._driver._schedule_turn()


def _make_nodes_steady(switch):
    driver_class = sys.modules["quorate.server.driver"].Driver
    real_start, real_link_changed = driver_class.start, driver_class.link_changed
    linked = set()

    def start(driver):
        real_start(driver)
        _ElectionTimeout(driver, linked, switch).follow_links()

    def link_changed(driver, peer, *, up):
        (linked.add if up else linked.discard)(peer)
        real_link_changed(driver, peer, up=up)

    driver_class.start, driver_class.link_changed = start, link_changed
    if REPORTS_SLOWNESS not in os.environ:
        sys.modules["quorate.node.findings.load"].START_PERCENT = 101


def _main():
    _, switch, *sys.argv = sys.argv
    real_run = asyncio.Runner.run

    def run(runner, *arguments, **options):
        # Not earlier, because some programs change Quorate's modules before they import the rest.
        asyncio.Runner.run = real_run
        _make_nodes_steady(Path(switch))
        return real_run(runner, *arguments, **options)

    if "serve" in sys.argv:
        asyncio.Runner.run = run
    if sys.argv[0] == "-m":
        runpy.run_module(sys.argv.pop(1), run_name="__main__", alter_sys=True)
    elif sys.argv[0] == "-c":
        exec(sys.argv.pop(1), {"__name__": "__main__"})
    else:
        runpy.run_path(sys.argv[0], run_name="__main__")


if __name__ == "__main__":
    _main()
