"""The lines of `redis.log`, on their way to the log of a node."""

MAX_LOG_LINES = 100
_SECOND_US = 1_000_000


class ScriptLog:
    """Passes on `MAX_LOG_LINES` lines a second, and drops further ones."""

    def __init__(self) -> None:
        self._room = 0
        self._renewed_at = 0

    def line_for(self, text: bytes, now: int) -> str | None:
        """Returns the line to log, if any. It is quoted, so it cannot pass for the node's own."""
        if now >= self._renewed_at:
            self._room, self._renewed_at = MAX_LOG_LINES, now + _SECOND_US
        if not self._room:
            return None
        self._room -= 1
        return f"a script logs {text.decode(errors='replace')!r}"
