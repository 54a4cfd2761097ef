"""A Clerk gets more writes than its cluster can execute."""

from collections import Counter, deque

from tests.client.core.scripted_clerk import OK, clerk_with_session

from quorate.client.core.clerk.operations import put
from quorate.client.core.coordination.contender import Contender, LockTerms
from quorate.client.core.coordination.scripts import LockAction, lock_operation
from quorate.client.core.errors import NotExecutedError, OutcomeUnknownError
from quorate.protocol.overload import OVERLOADED


class OverloadedClerk:
    """Its node answers 100 writes per second. Each write's value is its ticket."""

    def __init__(self):
        self.clerk = clerk_with_session()
        self.sent, self.in_flight, self.ticket = set(), deque(), 2

    def offer(self, factor, seconds, timeout):
        for _ in range(seconds * 100):
            for _ in range(factor):
                self.ticket += 1
                self._note(self.clerk.call(put("k", str(self.ticket)), timeout))
            self._note(self.clerk.wait(0.01))
            if self.in_flight:
                is_write = "ONCE" in self.in_flight.popleft()
                self._note(self.clerk.reply(OK if is_write else b"a:1"))

    def _note(self, lines):
        self.in_flight.extend(line for line in lines if line.startswith(">"))
        self.sent.update(int(line.split()[-1]) for line in lines if " SET k " in line)

    @property
    def errors(self):
        return Counter(map(type, self.clerk.errors.values()))


def test_writes_are_rejected_instead_of_being_sent_too_late():
    """The Clerk sent a whole window of writes, which all timed out with an unknown outcome."""
    load = OverloadedClerk()
    load.offer(3, 4, timeout=1)
    assert set(load.errors) == {NotExecutedError}
    assert OVERLOADED in map(str, load.clerk.errors.values())
    assert len(load.sent) > 400
    assert not load.sent & load.clerk.errors.keys()


def test_writes_that_were_sent_stay_unknown():
    load = OverloadedClerk()
    load.offer(3, 2, timeout=1)
    load.clerk.lost()
    load.clerk.reconnect()
    load.clerk.refuse(f"NOTEXECUTED {OVERLOADED}")
    load.clerk.wait(1)
    errors = [error for ticket, error in load.clerk.errors.items() if ticket in load.sent]
    assert [*map(type, errors)] == [OutcomeUnknownError] * len(load.in_flight)


def test_writes_without_a_timeout_wait_in_the_clerk():
    load = OverloadedClerk()
    load.offer(3, 1, timeout=None)
    assert len(load.in_flight) < 100
    load.offer(0, 3, timeout=None)
    assert (len(load.sent), load.errors) == (300, {})


def test_lease_renewals_are_sent_at_once():
    clerk = clerk_with_session()
    for _ in range(100):
        clerk.call(put("k", "v"))
    clerk.wait(0.9)
    clerk.reply(*[OK] * 100)
    contender = Contender(LockTerms(b"lock", 1, 3_000_000, None))
    renewal = lock_operation(LockAction.RENEW, contender, with_source=False)
    assert all(clerk.call(renewal, timeout=1) for _ in range(100))
    assert clerk.call(put("k", "v")) == []
