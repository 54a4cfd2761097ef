"""The types and formatting that an import uses to report progress, skipped keys and failures."""

from typing import Protocol

from quorate.transfer.translation import Key, Words

MAX_SHOWN_BYTES = 200


class ImportFailedError(Exception):
    """The import cannot continue. The message says why, and what to do."""


class OutdatedFilesError(ImportFailedError):
    """A server has changed the files during their import."""


class Console(Protocol):
    """The operator's terminal or log."""

    def say(self, line: str) -> None: ...

    def warn(self, line: str) -> None: ...

    def show_command(self, command: Words) -> None:
        """Prints a command so that it can be pasted into `quorate shell` or `redis-cli`."""

    def show_progress(self, line: str) -> None:
        """Shows a progress line, or skips it. Raises `KeyboardInterrupt` after an interrupt."""

    def await_switch(self, timeout_s: float) -> bool:
        """Waits, and returns whether the operator has requested the switch since the last call."""


def quoted(name: bytes) -> str:
    """Returns a name in quotes, on one line and without control characters."""
    shown = name[:MAX_SHOWN_BYTES]
    try:
        text = repr(shown.decode())
    except UnicodeDecodeError:
        text = repr(shown).removeprefix("b")
    return text if shown == name else f"{text}... ({len(name):,} bytes)"


def named(key: Key) -> str:
    database, name = key
    return f"the key {quoted(name)}" + (f" of database {database}" if database else "")


def counted(count: int, noun: str) -> str:
    return f"{count:,} {noun}{'' if count == 1 else 's'}"


def denial(rule: str, error: object) -> str:
    """Explains the error reply to a command, which is named as in an ACL rule."""
    if str(error).startswith("NOPERM"):
        return f"the user lacks the permission +{rule}"
    command = rule.upper().replace("|", " ")
    if "unknown" in str(error).lower():
        return f"the server does not offer {command}"
    return f"the server rejects {command} ({error})"


def what_was_imported(keys: int, libraries: int, scripts: int = 0) -> str:
    parts = [counted(keys, "key")]
    parts += [f"{libraries:,} {'library' if libraries == 1 else 'libraries'}"] * (libraries > 0)
    parts += [counted(scripts, "script")] * (scripts > 0)
    return ", ".join(parts)


class Omissions:
    """Fails the import on unsupported data, or reports and counts it if skipping is allowed."""

    def __init__(self, console: Console, *, are_allowed: bool) -> None:
        self._console = console
        self.are_allowed = are_allowed
        self.count = 0

    def omit(self, what: str, reason: str) -> None:
        if not self.are_allowed:
            raise ImportFailedError(
                f"{what} cannot be imported: {_with_remedy(reason)}. Change that in the source, or "
                "give --skip-unsupported to continue without it"
            )
        self.count += 1
        self._console.warn(f"skipped {what}: {_with_remedy(reason)}")


def _with_remedy(reason: str) -> str:
    reason = reason.removeprefix("ERR ").rstrip(".")
    if reason.startswith("key exceeds"):
        return f"{reason}; see --max-key-bytes of `quorate serve`"
    if reason.startswith("string exceeds"):
        return f"{reason}; see --max-value-bytes of `quorate serve`"
    if reason.startswith("Library") and reason.endswith("already exists"):
        return f"{reason} in the cluster; --replace overwrites it"
    return reason
