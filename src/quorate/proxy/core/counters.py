"""The totals that the proxy's `/metrics` reports."""

from quorate.node.calls.replies import READ_OVERLOADED, WRITE_OVERLOADED


class ProxyCounters:
    def __init__(self) -> None:
        self.commands = 0
        self.errors = dict.fromkeys(("UNKNOWN", "NOTEXECUTED", "UNAVAILABLE", "WRONGPASS"), 0)
        self.closed = dict.fromkeys(("connections", "memory", "login", "node"), 0)
        self.abandoned_writes = 0
        self.overload_rejections = 0
        self.recovered_takes = 0
        self.unrecovered_takes = 0
        self.unjournaled_takes = 0

    def count_commands(self, count: int) -> None:
        self.commands += count

    def count_error(self, reply: bytes, times: int = 1) -> None:
        if (code := reply[1:].partition(b" ")[0].decode()) in self.errors:
            self.errors[code] += times
        if reply in {WRITE_OVERLOADED, READ_OVERLOADED}:
            self.overload_rejections += times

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
