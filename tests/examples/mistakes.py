"""Mistakes of the kind that users make, as edits of the examples."""

from typing import NamedTuple

from tests.examples.terminals import edited, files_of


class Mistake(NamedTuple):
    """A mistake, and how it is found.

    Attributes:
        file: the file that is edited, within `examples/`.
        edits: the replacement for each piece of text.
        test: the test of the example that must fail.
        report: a pattern for what its failure must say.
    """

    file: str
    edits: dict[str, str]
    test: str
    report: str

    @property
    def example(self):
        return self.file.split("/")[0]

    def planted(self):
        """Returns the files of the example, with the mistake."""
        files, name = files_of(self.example), self.file.split("/")[1]
        for old, new in self.edits.items():
            files[name] = edited(files[name], old, new)
        return files


MISTAKES = {
    "bank reads the clock": Mistake(
        "bank/bank.py",
        {"self.context.date": "datetime.now(UTC)", "import datetime": "import UTC, datetime"},
        "test_books_stay_right",
        r"^transfer\(.* reads the clock",
    ),
    "bank changes a balance before it raises": Mistake(
        "bank/bank.py",
        {
            "        self.balances[target] += cents\n": "",
            "        if source != CASH": (
                "        self.balances[target] += cents\n        if source != CASH"
            ),
        },
        "test_books_stay_right",
        r"^transfer\(.* has changed the state and then raised OverdraftError",
    ),
    "employer repeats a transfer without its key": Mistake(
        "bank/test_bank.py",
        {", key=account": ""},
        "test_books_stay_right",
        "was paid twice",
    ),
    "customer checks the balance in one call and pays in another": Mistake(
        "bank/test_bank.py",
        {
            "with contextlib.suppress(OverdraftError):": (
                "if source == CASH or await node.call(Bank.balance, source) >= cents:"
            )
        },
        "test_books_stay_right",
        "^Client customer . has raised OverdraftError",
    ),
    "second release takes its fee before the version is in force": Mistake(
        "bank/bank_v2.py",
        {
            "self.context.version >= 2 and ": "",
            "self.balances[FEES] += fee": "self.balances[FEES] = self.balances.get(FEES, 0) + fee",
        },
        "test_upgrade_node_by_node",
        "transfer",
    ),
    "scheduler takes the next job from a set": Mistake(
        "scheduler/scheduler.py",
        {
            "ready: list[str] = []": "ready: set[str] = set()",
            "ready.pop(0)": "ready.pop()",
            "ready.append(": "ready.add(",
        },
        "test_every_job_ends",
        r"(?s)^claim\(.*the order of a set",
    ),
    "scheduler draws its backoff from the module random": Mistake(
        "scheduler/scheduler.py",
        {"self.context.random": "random", "from dataclasses": "import random\nfrom dataclasses"},
        "test_every_job_ends",
        r"^fail\(.* draws a random number",
    ),
    "scheduler accepts the lease of an earlier attempt": Mistake(
        "scheduler/scheduler.py",
        {" or job.attempt != lease.attempt": ""},
        "test_every_job_ends",
        "stale worker's result",
    ),
    "scheduler leaves the timer of a lease running": Mistake(
        "scheduler/scheduler.py",
        {"        self.context.cancel(job.lease_timer)\n": ""},
        "test_every_job_ends",
        r"^timer fail\(.*\n.*LeaseLostError",
    ),
}
