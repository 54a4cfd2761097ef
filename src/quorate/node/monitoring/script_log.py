"""The lines of `redis.log`, on their way to the log of a node."""

from quorate.kv.data.script_notes import MAX_LOG_LINES
from quorate.kv.machine import KeyValueMachine

_SECOND_US = 1_000_000


class ScriptLog:
    """Passes on `MAX_LOG_LINES` lines a second, and drops further ones."""

    def __init__(self) -> None:
        self._room = 0
        self._renewed_at = 0

    def take_lines(self, machine: object, now: int) -> list[str]:
        """Returns the new lines. They are quoted, so that none looks like a line of the node."""
        if not isinstance(machine, KeyValueMachine) or not machine.script_notes.log_lines:
            return []
        if now >= self._renewed_at:
            self._room, self._renewed_at = MAX_LOG_LINES, now + _SECOND_US
        texts = machine.script_notes.log_lines[: self._room]
        machine.script_notes.log_lines.clear()
        self._room -= len(texts)
        return [f"a script logs {text.decode(errors='replace')!r}" for text in texts]
