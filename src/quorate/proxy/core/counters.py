"""The totals that the proxy's `/metrics` reports."""

from typing import Final

from quorate.node.calls.replies import READ_OVERLOADED, WRITE_OVERLOADED

REASONS: Final = ("outage", "overload", "refused", "size", "memory", "pipeline", "resend", "late")
"""Why the proxy rejects a command; `docs/develop/proxy.md` explains each."""
_SHOWN_BYTES: Final = 200
_ERROR: Final = 45  # "-"


class ProxyCounters:
    def __init__(self) -> None:
        self.commands = 0
        self.errors = dict.fromkeys(("UNKNOWN", "NOTEXECUTED", "UNAVAILABLE", "WRONGPASS"), 0)
        self.closed = dict.fromkeys(("connections", "memory", "login", "node"), 0)
        self.abandoned_writes = 0
        self.rejections = dict.fromkeys(REASONS, 0)
        self.last_rejection = ""
        self.recovered_takes = 0
        self.unrecovered_takes = 0
        self.unjournaled_takes = 0

    def count_error(self, reply: bytes, reason: str, times: int = 1) -> None:
        if not times:
            return
        self.last_rejection = reply[1:_SHOWN_BYTES].decode(errors="replace").strip()
        if (code := self.last_rejection.partition(" ")[0]) in self.errors:
            self.errors[code] += times
        is_overload = reply in {WRITE_OVERLOADED, READ_OVERLOADED}
        self.rejections["overload" if is_overload else reason] += times

    def count_replies(self, replies: list[bytes]) -> None:
        """Also counts the errors of a node's or the proxy's limits on sizes."""
        self.commands += len(replies)
        for reply in replies:
            if reply and reply[0] == _ERROR and b" exceeds maximum " in reply[:_SHOWN_BYTES]:
                self.count_error(reply, "size")

    def count_takes(
        self, *, recovered: int = 0, unrecovered: int = 0, unjournaled: int = 0
    ) -> None:
        self.recovered_takes += recovered
        self.unrecovered_takes += unrecovered
        self.unjournaled_takes += unjournaled

    def count_closed(self, reason: str) -> None:
        self.closed[reason] += 1

    def count_abandoned_write(self) -> None:
        self.abandoned_writes += 1
