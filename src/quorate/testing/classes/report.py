"""The failure of a run as a short text, and as a page."""

import re
import tempfile
import textwrap
from pathlib import Path

from quorate.testing.classes.calls import client_of
from quorate.testing.classes.steps import ExecutedStep, MistakeError
from quorate.testing.classes.world import ClassWorld
from quorate.testing.simulator.cluster import SECOND_US
from quorate.testing.swarm.page import render

_SHOWN_STEPS = 8
_FATES = {
    "unknown": ", which never learned the outcome",
    "not executed": ", which was told that it was not executed",
}


class SimulationError(AssertionError):
    """A simulated run has failed. The text says how, and how to replay it.

    Attributes:
        seed: the seed of the run.
        page: the web page that shows the run.
    """

    __module__ = "quorate.testing"

    def __init__(self, text: str, *, seed: int, page: Path) -> None:
        super().__init__(text)
        self.seed = seed
        self.page = page


def report(
    world: ClassWorld, *, name: str, replay: str, pages: Path | None, is_repeatable: bool
) -> SimulationError:
    """Writes the page of a run that has failed, and returns the error for the user.

    Args:
        world: the run.
        name: the name of the class.
        replay: the command that replays it.
        pages: gets a new folder for the page; by default the system's temporary folder does.
        is_repeatable: whether a second run with its seed was the same.
    """
    if pages is not None:
        pages.mkdir(parents=True, exist_ok=True)
    page = Path(tempfile.mkdtemp(prefix="simulation-", dir=pages)).resolve()
    page /= re.sub(r"\W", "", name) + f"-seed-{world.seed}.html"
    title = f"{name}, seed {world.seed}"
    page.write_text(render(world.recorder.recording(), title=title, replay=replay), "utf-8")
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
    lines += [f"Replay: {replay}", f"Page:   {page.as_uri()}"]
    return SimulationError("\n".join(lines), seed=world.seed, page=page)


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
