"""Checks whether what the clients of one run saw was linearizable, and explains where it broke."""

import tempfile
from collections.abc import Callable, Iterable
from typing import Self

import msgspec

from quorate.testing import checker
from quorate.testing.checker import KeyVerdict, Operation, check
from quorate.testing.checker.explanation import explain, quote
from quorate.testing.checker.packed_history import unpack
from quorate.testing.checker.page import render
from quorate.testing.lab.runner import LabOutcome

_FAILURES = {
    checker.Outcome.ILLEGAL: "history is not linearizable",
    # Stricter than the course, where a history that is not decided in time passes.
    checker.Outcome.UNKNOWN: "linearizability check reached its limit",
}


class Judgement(msgspec.Struct, frozen=True, kw_only=True):
    """The result of checking all histories of one run.

    Attributes:
        operations: how many operations were checked.
        failure: the failure in the course's words; None if all histories are linearizable.
        details: where the first history that is not linearizable broke, in lines.
    """

    operations: int
    failure: str | None
    details: str

    @classmethod
    def on(
        cls,
        histories: Iterable[list[Operation]],
        describe: Callable[[KeyVerdict], str] | None = None,
    ) -> Self:
        """Checks the histories one by one, up to the first that is not linearizable.

        Args:
            histories: the histories of one run.
            describe: returns the details of a history that is not linearizable; `explained` by
                default.
        """
        operations = 0
        for history in histories:
            operations += len(history)
            verdict = check(history)
            if verdict.worst is not None:
                return cls(
                    operations=operations,
                    failure=_FAILURES[verdict.outcome],
                    details=(describe or explained)(verdict.worst),
                )
        return cls(operations=operations, failure=None, details="")

    def applied_to(self, outcome: LabOutcome) -> LabOutcome:
        """Returns the final outcome of the run."""
        if self.failure is None:
            return msgspec.structs.replace(outcome, judged=self.operations)
        return msgspec.structs.replace(outcome, failure=self.failure, details=self.details)


def judge(histories: Iterable[list[Operation]]) -> Judgement:
    """Checks the histories of one run, and draws one that is not linearizable on a web page."""
    return Judgement.on(histories, _explained_with_page)


def judge_packed(histories: Iterable[bytes]) -> Judgement:
    """Checks histories that another process has packed."""
    return judge(map(unpack, histories))


def explained(verdict: KeyVerdict) -> str:
    """Returns where a history broke, in lines."""
    explanation = explain(verdict)
    headline = f"key {quote(verdict.key)}: {explanation.headline}"
    return "\n".join((headline, *explanation.details))


def _explained_with_page(verdict: KeyVerdict) -> str:
    with tempfile.NamedTemporaryFile(
        "w", encoding="utf-8", prefix="quorate-lab-", suffix=".html", delete=False
    ) as page:
        page.write(render(verdict))
    return f"{explained(verdict)}\ninfo: wrote history visualization to {page.name}"
