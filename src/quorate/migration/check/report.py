"""The output of a check: one labelled line for each result."""

from quorate.migration.reports import Console
from quorate.wire.resp_limits import MIB


class CheckReport:
    """Prints results as they are found. A result that several shards share is printed once."""

    def __init__(self, console: Console, *, skips_unsupported: bool) -> None:
        self._console = console
        self.skips_unsupported = skips_unsupported
        self._lines: set[tuple[str, str]] = set()

    @property
    def problems(self) -> int:
        return sum(label == "problem" for label, _ in self._lines)

    @property
    def gaps(self) -> int:
        return sum(label == "not checked" for label, _ in self._lines)

    def ok(self, text: str) -> None:
        self._add("ok", text)

    def note(self, text: str) -> None:
        self._add("note", text)

    def problem(self, text: str) -> None:
        """Reports something that would break the import or an application."""
        self._add("problem", text)

    def unsupported(self, what: str, reason: str) -> None:
        """Reports data that stops an import without `--skip-unsupported`."""
        if self.skips_unsupported:
            self.note(f"{what} would be skipped: {reason}")
        else:
            self.problem(f"{what} cannot be imported: {reason}")

    def gap(self, text: str) -> None:
        """Reports something that could not be checked."""
        self._add("not checked", text)

    def _add(self, label: str, text: str) -> None:
        if (label, text) not in self._lines:
            self._lines.add((label, text))
            self._console.say(f"{label}: {text}")


def in_mib(size: int) -> str:
    """Formats a size, rounded up."""
    return f"{-(-size // MIB):,} MiB"
