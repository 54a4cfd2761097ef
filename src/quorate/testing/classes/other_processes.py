"""Replays the logs of finished runs in subprocesses, and compares the outcome of each step.

Simulated nodes share one process, which hides some nondeterminism. Real nodes have different hash
seeds, which determine the order of sets. They may also be in different time zones, and they share
no global variables. The subprocesses run the module `replayer`.
"""

import os
import subprocess
import sys
from collections.abc import Sequence
from typing import Self

import msgspec

from quorate.replica.state_machine import Place
from quorate.testing.classes import replayer
from quorate.testing.classes.replayer import IN_REPLAYER, Outcomes, ReplayRequest, source_of
from quorate.testing.classes.steps import ExecutedStep, MistakeError, StepOutcome
from quorate.testing.classes.world import ClassWorld

_TIME_ZONES = ("EAST-13:45", "WEST+11:15")
"""The time zone of each subprocess. These two zones are never on the same calendar date."""
_MAX_ERROR_LINES = 6
_ADVICE = (
    "It may depend on the order of a set (use `sorted`), on `hash()`, on the local time zone,\n"
    "or on a global variable or a monkeypatch in this process."
)

_outcomes_decoder = msgspec.msgpack.Decoder(list[Outcomes])


class OtherProcesses:
    """Starts the subprocesses early, so that they import the classes during the runs.

    Args:
        batch: determines the hash seeds.

    Raises:
        TypeError: a class cannot be imported.
    """

    def __init__(self, classes: Sequence[type], *, batch: int) -> None:
        if IN_REPLAYER in os.environ:
            raise RuntimeError('start the simulation under `if __name__ == "__main__":`')
        self._classes = classes
        self._sources = [source_of(cls) for cls in classes]
        self._batch = batch
        self._processes: list[subprocess.Popen[bytes]] = []

    def __enter__(self) -> Self:
        command = [sys.executable, "-P", "-m", replayer.__name__]
        command.append(msgspec.json.encode(self._sources).decode())
        shared = {IN_REPLAYER: "1", "PYTHONPATH": os.pathsep.join(map(str, sys.path))}
        for number, zone in enumerate(_TIME_ZONES, 1):
            hash_seed = (self._batch * len(_TIME_ZONES) + number) % 2**32
            variables = shared | {"PYTHONHASHSEED": str(hash_seed), "TZ": zone}
            self._processes.append(
                subprocess.Popen(  # noqa: S603 - this interpreter
                    command,
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                    stderr=subprocess.PIPE,
                    env=os.environ | variables,
                )
            )
        return self

    def __exit__(self, *_: object) -> None:
        for process in self._processes:
            with process:
                process.kill()

    def compare(self, worlds: Sequence[ClassWorld]) -> None:
        """Fails each run in which a step has a different outcome in a subprocess.

        This failure replaces any later failure in the run, because the later one would depend on
        this process's hash seed.

        Raises:
            TypeError: a subprocess could not import a class or apply a log.
        """
        if any(map(_is_explained, worlds)):
            return
        cases = [(world, cls) for world in worlds for cls in range(len(self._classes))]
        steps = [self._steps_of(world, self._classes[cls]) for world, cls in cases]
        requests = msgspec.msgpack.encode(
            [
                ReplayRequest(cls, world.entries[: own[-1].place.entry if own else 0])
                for (world, cls), own in zip(cases, steps, strict=True)
            ]
        )
        results = [self._finish(process, requests) for process in self._processes]
        for (world, _), own, *theirs in zip(cases, steps, *results, strict=True):
            mistake = _find_difference(own, list(map(dict, theirs)))
            if mistake is not None and not _is_explained(world):
                world.fail(mistake)

    @staticmethod
    def _steps_of(world: ClassWorld, cls: type) -> list[ExecutedStep]:
        steps, last = world.inspector.steps, len(world.entries)
        return [step for step in steps if cls in step.classes and step.place.entry <= last]

    def _finish(self, process: subprocess.Popen[bytes], requests: bytes) -> list[Outcomes]:
        output, errors = process.communicate(requests)
        if process.returncode != 0:
            lines = errors.decode(errors="replace").splitlines()[-_MAX_ERROR_LINES:]
            raise TypeError(
                f"another process has to import and run {self._classes[0].__name__}, to try other "
                "hash seeds (`tries_hash_seeds=False` skips this), but it failed:\n"
                + "\n".join(lines)
            )
        return _outcomes_decoder.decode(output)


def _is_explained(world: ClassWorld) -> bool:
    return isinstance(world.failure, MistakeError) and world.failure.is_conclusive


def _find_difference(
    steps: list[ExecutedStep], theirs: list[dict[Place, StepOutcome]]
) -> MistakeError | None:
    # Compare the subprocesses with each other first, because their hash seeds are reproducible.
    for includes_own in (False, True):
        for step in steps:
            outcomes = [each.get(step.place) for each in theirs] + [step.outcome] * includes_own
            if len(set(outcomes)) > 1:
                has_one_state = len({each and each.state for each in outcomes}) == 1
                what = "gives another result" if has_one_state else "leaves another state"
                return MistakeError(
                    f"{step.text} {what} in another process.\n{_ADVICE}",
                    step=step,
                    is_conclusive=True,
                )
    return None
