"""`Simulation`, the public entry point for testing an application's class under faults.

It simulates one run per seed, and raises the first failure. A failure is reported as a short
message, and as a web page on which the user can step through the run.
"""

import os
import re
import shlex
import sys
import tempfile
import textwrap
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Sequence
from itertools import groupby
from pathlib import Path
from typing import Any, NamedTuple

from quorate.classes.replicated import Replicated
from quorate.simulator.cluster import SECOND_US
from quorate.simulator.page import render
from quorate.testing.classes.calls import client_of
from quorate.testing.classes.clients import SimulatedNode
from quorate.testing.classes.other_processes import OtherProcesses
from quorate.testing.classes.steps import ExecutedStep, MistakeError
from quorate.testing.classes.subject import ProgramRelease, SimulationSubject
from quorate.testing.classes.world import ClassWorld

_SEEDS_PER_BATCH = 10
"""The number of seeds that share the two replayer processes, which are slow to start."""


_SHOWN_STEPS = 8
_FATES = {
    "unknown": ", which never learned the outcome",
    "not executed": ", which was told that it was not executed",
}


class SimulationError(AssertionError):
    """A simulated run failed. The message says what went wrong and how to replay the run.

    Attributes:
        seed: the seed of the run.
        page: the web page that shows the run.
    """

    __module__ = "quorate.testing"

    def __init__(self, text: str, *, seed: int, page: Path) -> None:
        super().__init__(text)
        self.seed = seed
        self.page = page


class SimulationSummary(NamedTuple):
    """Totals over all runs of a simulation.

    Attributes:
        runs: the number of seeds.
        commands: the number of commands executed.
        queries: the number of queries answered.
        unknown_outcomes: the number of commands whose caller timed out or died after sending them.
        crashes: how often a node's process died.
        lost_disks: how often a node lost its data and rejoined.
        restored_snapshots: how often a node loaded a snapshot.
    """

    runs: int
    commands: int
    queries: int
    unknown_outcomes: int
    crashes: int
    lost_disks: int
    restored_snapshots: int


class Simulation:
    """Runs a replicated class and its clients on a simulated cluster.

    The pytest fixture provides an instance. Time is virtual, and the cluster uses no ports or
    files. A seed determines everything that happens. The environment variable `QUORATE_SEEDS` sets
    the number of seeds, and `QUORATE_SEED` selects a single seed.

    Args:
        command: the shell command that runs this test, shown in the instructions for replaying a
            failure. Defaults to the command line of this process.
        pages: the directory for the web page that shows a failure. Each page gets a new
            subdirectory. Defaults to the system's temporary directory.
    """

    def __init__(
        self, *, command: str | None = None, pages: str | os.PathLike[str] | None = None
    ) -> None:
        self._command = command or shlex.join([Path(sys.executable).name, *sys.orig_argv[1:]])
        self._pages = None if pages is None else Path(pages)

    def run[ClassT: Replicated](  # noqa: PLR0913 - keywords with defaults
        self,
        cls: type[ClassT],
        *,
        clients: Iterable[Callable[[SimulatedNode[ClassT]], Awaitable[object]]],
        invariant: Callable[[ClassT], object] | None = None,
        final: Callable[[ClassT], object] | None = None,
        reset: Callable[[], object] | None = None,
        upgrade_to: type[Replicated] | None = None,
        upgraded_clients: Iterable[Callable[[SimulatedNode[Any]], Awaitable[object]]] | None = None,
        may_raise_after_change: Iterable[type[Exception]] = (),
        nodes: int = 3,
        seconds: int = 6,
        settle_seconds: int = 60,
        seeds: int | Iterable[int] = 5,
        tries_hash_seeds: bool = True,
    ) -> SimulationSummary:
        """Runs the class once for each seed, through crashes, partitions and lost disks.

        Args:
            cls: the class to test.
            clients: functions of the form `async def client(node)`. They are assigned to the nodes
                round-robin, and each dies and restarts with its node. A client that returns is run
                again until the faults end. A client that has never returned is treated as a worker,
                and is stopped last.
            invariant: called with a copy of the state after each command. It fails by raising or by
                returning a false value other than None.
            final: a check like `invariant` that must eventually pass after the faults end.
            reset: called before each run, to clear the variables that clients and checks share.
            upgrade_to: a later version of the class, which is installed node by node.
            upgraded_clients: the clients to run on upgraded nodes. Defaults to `clients`.
            may_raise_after_change: exceptions that a command may raise after it has changed the
                state. Any other exception after a change fails the run.
            nodes: the size of the cluster.
            seconds: how long faults are injected, in virtual seconds. Some runs add an outage of up
                to 40 s.
            settle_seconds: how long to wait after the faults for `final` to pass and the clients to
                finish.
            seeds: the number of runs, or their seeds.
            tries_hash_seeds: whether two other processes import the class and replay each log. This
                detects code that depends on the order of a set.

        Raises:
            SimulationError: a run failed.
            TypeError: the class, a client or a check cannot be used.
        """
        __tracebackhide__ = True  # pytest shows the caller's line and hides this frame
        releases = [first := ProgramRelease(cls, tuple(clients), cls)]
        if upgrade_to is not None and upgraded_clients is not None:
            releases.append(ProgramRelease(upgrade_to, tuple(upgraded_clients), upgrade_to))
        elif upgrade_to is not None:
            releases.append(ProgramRelease(upgrade_to, first.clients, cls))
        elif upgraded_clients is not None:
            raise TypeError("upgraded_clients needs upgrade_to")
        subject = SimulationSubject(
            releases=tuple(releases),
            invariant=invariant,
            final=final,
            may_raise_after_change=tuple(may_raise_after_change),
            nodes=nodes,
            seconds=seconds,
            settle_seconds=settle_seconds,
        )
        totals: Counter[str] = Counter()
        for batch in _batches_of(_choose_seeds(seeds)):
            if tries_hash_seeds:
                classes = [release.cls for release in releases]
                with OtherProcesses(classes, batch=_batch_of(batch[0])) as others:
                    others.compare(worlds := _run_until_failure(subject, batch, reset))
            else:
                worlds = _run_until_failure(subject, batch, reset)
            for world in worlds:
                if world.failure is not None:
                    cause = None if isinstance(world.failure, MistakeError) else world.failure
                    raise self._report(subject, world, reset) from cause
                totals.update(_summary_of(world)._asdict())
        if not totals["commands"]:
            raise ValueError("nothing was tested: no client has executed a command")
        return SimulationSummary(**totals)

    def _report(
        self, subject: SimulationSubject, world: ClassWorld, reset: Callable[[], object] | None
    ) -> SimulationError:
        hash_seed = os.environ.get("PYTHONHASHSEED", "")
        variables = f"PYTHONHASHSEED={hash_seed} " * hash_seed.isdigit()
        replay = f"{variables}QUORATE_SEED={world.seed} {self._command}"
        is_repeatable = _run_one(subject, world.seed, reset).now == world.now
        page = self._write_page(world, subject.releases[0].cls.__name__, replay)
        lines = _describe_failure(world, is_repeatable=is_repeatable)
        lines += [f"Replay: {replay}", f"Page:   {page.as_uri()}"]
        return SimulationError("\n".join(lines), seed=world.seed, page=page)

    def _write_page(self, world: ClassWorld, name: str, replay: str) -> Path:
        if self._pages is not None:
            self._pages.mkdir(parents=True, exist_ok=True)
        page = Path(tempfile.mkdtemp(prefix="simulation-", dir=self._pages)).resolve()
        page /= re.sub(r"\W", "", name) + f"-seed-{world.seed}.html"
        title = f"{name}, seed {world.seed}"
        page.write_text(render(world.recorder.recording(), title=title, replay=replay), "utf-8")
        return page


def _choose_seeds(seeds: int | Iterable[int]) -> Sequence[int]:
    if (only := _read_number("QUORATE_SEED")) is not None:
        return [only]
    if (count := _read_number("QUORATE_SEEDS")) is not None:
        seeds = count
    chosen = range(1, seeds + 1) if isinstance(seeds, int) else list(seeds)
    if not chosen:
        raise ValueError("a simulation needs at least one seed")
    return chosen


def _read_number(variable: str) -> int | None:
    text = os.environ.get(variable, "")
    if text and not text.isdecimal():
        raise ValueError(f"{variable} must be a whole number; got {text!r}")
    return int(text) if text else None


def _batch_of(seed: int) -> int:
    return (seed - 1) // _SEEDS_PER_BATCH


def _batches_of(seeds: Sequence[int]) -> Iterable[list[int]]:
    return (list(batch) for _, batch in groupby(seeds, _batch_of))


def _run_until_failure(
    subject: SimulationSubject, seeds: list[int], reset: Callable[[], object] | None
) -> list[ClassWorld]:
    worlds: list[ClassWorld] = []
    for seed in seeds:
        worlds.append(world := _run_one(subject, seed, reset))
        if world.failure is not None:
            break
    return worlds


def _run_one(
    subject: SimulationSubject, seed: int, reset: Callable[[], object] | None
) -> ClassWorld:
    if reset is not None:
        reset()
    world = ClassWorld(subject, seed)
    world.run()
    return world


def _summary_of(world: ClassWorld) -> SimulationSummary:
    history, happened = world.calls.history, world.happened
    return SimulationSummary(
        runs=1,
        commands=sum(step.call is not None for step in world.inspector.steps),
        queries=history.reads,
        unknown_outcomes=history.count("unknown"),
        crashes=happened["ended"],
        lost_disks=happened["disks lost"],
        restored_snapshots=happened["states restored"],
    )


# ---------------------------------------------------------------------- a failure as text


def _describe_failure(world: ClassWorld, *, is_repeatable: bool) -> list[str]:
    failure = world.failure
    if isinstance(failure, MistakeError):
        what, blamed = str(failure), failure.step
    else:
        what, blamed = f"{type(failure).__name__}: {failure}", None
    first, _, rest = what.partition("\n")
    lines = [first, *textwrap.indent(rest, "    ").splitlines(), ""]
    lines += _last_steps(world, blamed)
    if not is_repeatable:
        lines += [
            "A second run with this seed went differently. For a replay, clients must not use the",
            "real clock or the order of a set, and `reset=` must clear what they share.",
            "",
        ]
    return lines


def _last_steps(world: ClassWorld, blamed: ExecutedStep | None) -> list[str]:
    steps = world.inspector.steps
    if blamed is not None:
        steps = steps[: steps.index(blamed) + 1]
    if not steps:
        return []
    shown = steps[-_SHOWN_STEPS:]
    heading = f"The last {len(shown)} of {len(steps)} steps" if len(shown) < len(steps) else "Steps"
    heading += ", in the order of the log:"
    return [heading, *(_describe_step(step, is_blamed=step is blamed) for step in shown), ""]


def _describe_step(step: ExecutedStep, *, is_blamed: bool) -> str:
    caller = ""
    if step.call is not None:
        caller = f"  (by {client_of(step.call)}{_FATES.get(step.call.outcome, '')})"
    result = f" {step.result}" if step.result not in ("", "returns None") else ""
    return (
        f"{'>' if is_blamed else ' '} {step.at_us / SECOND_US:7.3f} s  {step.text}{result}{caller}"
    )
