"""Single short runs, without the other processes that a `Simulation` starts."""

import contextlib

from quorate import Replicated, command, query
from quorate.testing.classes.subject import ProgramRelease, SimulationSubject
from quorate.testing.classes.world import ClassWorld


class Tally(Replicated):
    counts: dict[str, list[int]] = {}  # noqa: RUF012 - each instance gets a copy

    @command
    def add(self, name: str) -> int:
        self.counts.setdefault(name, [0])[0] += 1
        return self.counts[name][0]

    @query
    def count(self, name: str) -> int:
        return self.counts.get(name, [0])[0]


def client_of(cls):
    async def adder(node):
        with contextlib.suppress(LookupError):
            await node.call(cls.add, "a")
        await node.call(cls.count, "b")

    return adder


def run(cls=Tally, *clients, seed=1, upgrade_to=None, **options):
    """Returns the world after a run of one second; by default with a client that adds and reads."""
    clients = clients or (client_of(cls),)
    releases = [ProgramRelease(each, clients, cls) for each in (cls, upgrade_to) if each]
    defaults = {
        "invariant": None,
        "final": None,
        "may_raise_after_change": (),
        "nodes": 1,
        "seconds": 1,
        "settle_seconds": 2,
    }
    world = ClassWorld(SimulationSubject(releases=tuple(releases), **defaults | options), seed)
    world.run()
    return world


def failure_of(*args, **options):
    """Returns the text of the failure of such a run."""
    failure = run(*args, **options).failure
    assert failure is not None
    return str(failure)
