"""Builds the history of one key by hand."""

from quorate.checker import Kind
from quorate.verification.torture.history import (
    CallStatus,
    ClientCall,
    FinalRead,
    KeyHistory,
    check_histories,
)

KEY = b"list2.1"
END = 1_000_000


class HistoryBuilder:
    """The history of a key that is only appended to."""

    def __init__(self):
        self.history = KeyHistory(KEY, is_register=False)

    def append(
        self, element, started, ended, status=CallStatus.ACKNOWLEDGED, *, length=None, times_sent=1
    ):
        call = ClientCall("A", Kind.APPEND, self.history, element, started)
        call.sent += [started + k for k in range(times_sent)]
        self.history.start_call()
        self.history.finish_call(call.operations(status, length, ended))
        if status in (CallStatus.NOT_EXECUTED, CallStatus.DISPROVED) and times_sent == 1:
            self.history.not_executed.append(element)
        return self

    def read(self, value, started, ended):
        call = ClientCall("B", Kind.GET, self.history, None, started)
        self.history.start_call()
        self.history.finish_call(call.operations(CallStatus.ACKNOWLEDGED, value, ended))
        return self

    def check(self, *final_values):
        """Checks the history against the final value on each node."""
        reads = [
            FinalRead({KEY: value}, END + node, END + node)
            for node, value in enumerate(final_values)
        ]
        return check_histories([self.history], reads)
