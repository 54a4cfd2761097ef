"""Formats the log lines that clients trigger: audited commands, `redis.log`, retry warnings."""

from quorate.kv.errors import printable
from quorate.node.connections.connection import Connection

MAX_AUDITED_WORDS = 500
MAX_LOG_LINES = 100
_SECOND_US = 1_000_000

RETRY_PERIOD_US = 30_000_000
"""Writes that arrive within this time after a restart may be retries."""
_RETRY_ADVICE = (
    "A client that retries an unanswered write, as redis-py and ioredis do by default, may "
    "execute it twice: use quorate.Redis or ONCE, or switch its retries off. This is logged once"
)


def audit_line(connection: Connection, words: list[str]) -> str:
    """Returns the line for an accepted change of members, users or settings."""
    return f"{describe_client(connection)} sent: {' '.join(map(_quoted, words))}"


def overflow_line(connection: Connection, *, others: int) -> str:
    """Returns the line for clients disconnected because they had too many unread pushes."""
    clients = describe_client(connection) + (f" and {others} more" if others else "")
    return f"disconnected {clients}: too far behind in reading messages or other pushes"


def describe_client(connection: Connection) -> str:
    """Returns the user and the address of a client, for the node's log."""
    return f"user {_quoted(printable(connection.state.user_name))} at {connection.addresses[0]}"


def _quoted(word: str) -> str:
    """Quotes an argument if it could be mistaken for several arguments or lines."""
    return word if word and word.isprintable() and not {" ", "'", '"'} & set(word) else repr(word)


class ScriptLog:
    """Limits `redis.log` to `MAX_LOG_LINES` lines per second, and drops the rest."""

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


class RetryNotice:
    """Logs once that a client without a session may have executed a write twice.

    When redis-py or ioredis retries a write, it arrives on a new connection and looks exactly like
    a new write. A node that dropped such writes would eventually drop an intended one. So the node
    only reports the two events after which clients retry: a lost reply and a restart.
    """

    def __init__(self) -> None:
        self.until = 0
        """Before this time, `write_arrived` has to be called for a plain write."""
        self._is_logged = False

    def restarted(self, now: int) -> None:
        """Records that an earlier process of this node may have left writes unanswered."""
        self.until = now + RETRY_PERIOD_US

    def write_arrived(self, address: str) -> list[str]:
        return self._log_once(f"client {address} writes without a session right after a restart")

    def reply_lost(self, address: str) -> list[str]:
        return self._log_once(f"client {address} was disconnected before the reply to a write")

    def _log_once(self, event: str) -> list[str]:
        lines = [] if self._is_logged else [f"{event}. {_RETRY_ADVICE}"]
        self.until, self._is_logged = 0, True
        return lines
