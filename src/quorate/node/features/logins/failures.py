"""Throttles password guessing, and records failed logins and denied commands for `ACL LOG`.

After a few failures from one address, each new wrong guess starts a pause during which no login
from that address is checked. Correct logins wait too: otherwise the delay alone would reveal that a
guess is wrong.

An application with an outdated password repeats the same wrong guess, which reveals nothing new. So
only the repeated attempts are delayed, and other applications behind the same address can still log
in.
"""

import hashlib
import ipaddress
from collections import Counter, OrderedDict, deque
from dataclasses import dataclass, field
from itertools import islice

from quorate.node.connections.connection import Connection
from quorate.node.connections.description import describe_client
from quorate.protocol.addresses import unix_path
from quorate.protocol.replies import Reply

FREE_FAILURES = 5
FIRST_PAUSE_US = 10_000
"""The initial pause, which doubles with each further failure."""
LONGEST_PAUSE_US = 1_000_000
FORGOTTEN_AFTER_US = 60_000_000
MAX_ADDRESSES = 10_000
_GUESSES = 8
"""How many wrong guesses of an address are recognised when they are repeated."""

MAX_DENIALS = 128
_JOINED_WITHIN_US = 60_000_000
"""Identical denials within this time of each other are merged into one entry."""
_SHOWN_BYTES = 256


@dataclass(slots=True)
class _Failures:
    count: int = 0
    last_at: int = 0
    pause_us: int = 0
    next_at: int = 0
    guesses: deque[bytes] = field(default_factory=lambda: deque(maxlen=_GUESSES))


class FailedLogins:
    """One node's recent failed logins. An address is `HOST:PORT`; a guess is name and password."""

    def __init__(self) -> None:
        self._by_host: OrderedDict[str, _Failures] = OrderedDict()

    def earliest(self, address: str, guess: tuple[bytes, bytes], arrived_at: int) -> int:
        """Returns the earliest time to check a login that has waited since `arrived_at`."""
        failures = self._by_host.get(client_origin(address)) if self._by_host else None
        if failures is None or arrived_at > failures.last_at + FORGOTTEN_AFTER_US:
            return arrived_at
        is_repeated = _fingerprint(guess) in failures.guesses
        return arrived_at + failures.pause_us if is_repeated else failures.next_at

    def may_check_beside(self, address: str, others: list[tuple[bytes, bytes]], now: int) -> bool:
        """For the proxy: whether a guess may be checked while others await their results."""
        failures = self._by_host.get(client_origin(address))
        if failures is None or now > failures.last_at + FORGOTTEN_AFTER_US:
            return len(others) < FREE_FAILURES
        new = [guess for guess in others if _fingerprint(guess) not in failures.guesses]
        return len(new) < max(1, FREE_FAILURES - failures.count)

    def add(self, address: str, guess: tuple[bytes, bytes], now: int) -> None:
        """Counts a failure."""
        host = client_origin(address)
        failures = self._by_host.pop(host, None)
        if failures is None or now > failures.last_at + FORGOTTEN_AFTER_US:
            failures = _Failures()
        self._by_host[host] = failures
        if len(self._by_host) > MAX_ADDRESSES:
            self._by_host.popitem(last=False)
        failures.count += 1
        failures.last_at = now
        if failures.count >= FREE_FAILURES:
            failures.pause_us = min(max(FIRST_PAUSE_US, 2 * failures.pause_us), LONGEST_PAUSE_US)
        if (fingerprint := _fingerprint(guess)) not in failures.guesses:
            failures.guesses.append(fingerprint)
            failures.next_at = now + failures.pause_us

    def accept(self, address: str, guess: tuple[bytes, bytes]) -> None:
        """Notes that a guess is correct, so that it is no longer delayed as a repeated failure."""
        failures = self._by_host.get(client_origin(address)) if self._by_host else None
        if failures is not None and _fingerprint(guess) in failures.guesses:
            failures.guesses.remove(_fingerprint(guess))


def _fingerprint(guess: tuple[bytes, bytes]) -> bytes:
    return hashlib.sha256(b"%d %b%b" % (len(guess[0]), *guess)).digest()


def client_origin(address: str) -> str:
    """Returns the origin that a client's failures count toward. Unix socket clients share one."""
    return unix_path(address) or origin_of(address.rpartition(":")[0].strip("[]"))


def origin_of(host: str) -> str:
    """Returns an IPv4 address, or the /64 network in which an IPv6 host can pick any address."""
    if ":" not in host:
        return host
    parsed = ipaddress.IPv6Address(host)
    return str(parsed.ipv4_mapped or parsed.packed[:8].hex())


@dataclass(slots=True)
class _Denial:
    id: int
    first_at: int
    last_at: int = 0
    count: int = 0
    client: str = ""
    # Unix times, fixed when they are first shown: a new conversion may give another millisecond.
    first_ms: int = 0
    last_ms: int = 0


class Denials:
    """Keeps the latest denials for `ACL LOG`, and counts each by reason in `counts`."""

    def __init__(self, counts: Counter[str]) -> None:
        self._counts = counts
        self._latest: OrderedDict[tuple[str, str, bytes, bytes], _Denial] = OrderedDict()
        self._next_id = 0

    def add(
        self, connection: Connection, now: int, *, reason: str, subject: bytes, user: bytes
    ) -> None:
        """Records a denial of `subject`, for the `reason` auth, command, key or channel."""
        self._counts[reason] += 1
        context = "toplevel" if connection.state.transactions.queue is None else "multi"
        kind = (reason, context, subject[:_SHOWN_BYTES], user[:_SHOWN_BYTES])
        denial = self._latest.pop(kind, None)
        if denial is None or now > denial.last_at + _JOINED_WITHIN_US:
            denial = _Denial(self._next_id, now)
            self._next_id += 1
        denial.count += 1
        denial.last_at, denial.last_ms = now, 0
        denial.client = describe_client(connection, now)
        self._latest[kind] = denial
        if len(self._latest) > MAX_DENIALS:
            self._latest.popitem(last=False)

    def clear(self) -> None:
        self._latest.clear()

    def describe(self, count: int, now: int, date_ms: int) -> Reply:
        """Returns the denials, newest first; `date_ms` is the Unix time at `now`."""
        latest = [*islice(reversed(self._latest.items()), max(0, count))]
        for _, denial in latest:
            denial.first_ms = denial.first_ms or date_ms - (now - denial.first_at) // 1000
            last_ms = denial.last_ms or date_ms - (now - denial.last_at) // 1000
            denial.last_ms = max(denial.first_ms, last_ms)
        return [
            {
                "count": denial.count,
                "reason": reason,
                "context": context,
                "object": subject,
                "username": user,
                "age-seconds": (now - denial.last_at) // 1000 / 1000,
                "client-info": denial.client,
                "entry-id": denial.id,
                "timestamp-created": denial.first_ms,
                "timestamp-last-updated": denial.last_ms,
            }
            for (reason, context, subject, user), denial in latest
        ]
