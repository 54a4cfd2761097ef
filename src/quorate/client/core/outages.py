"""Decides when to warn that the cluster is unavailable, so that clients do not retry silently.

An ordinary failover is not reported: one node fails, perhaps after seconds of silence, and another
node takes over. A warning therefore requires both a call that has waited for a while and a failure
at every address. Only a much longer wait is reported before all addresses have been tried.

The warning lists the causes and gives advice. Causes are recognized by their error messages, which
the operating system, redis-py, the nodes and this package each word differently. An unrecognized
message is shown unchanged.
"""

import re
from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from quorate.protocol.addresses import DEFAULT_PORT, is_loopback, parse_address

MIN_WAIT_US = 2_000_000
"""How long a call waits before a warning, if every address has failed."""
MAX_WAIT_US = 10_000_000
"""After this long, any failure is reported. It is twice the default reply timeout."""
REMINDER_US = 60_000_000
"""The time between two warnings about one outage."""
MIN_INTERVAL_US = 10_000_000
"""The minimum time between the warnings about two separate outages."""
_MAX_NOTICES = 16
_PORT_EXAMPLE = f"quorate.Redis(port={DEFAULT_PORT})"


class OutageWatch:
    """Tracks the failures at one list of addresses, and produces the warnings about them.

    All clients in a process that use the same list share this object, so a hundred waiting threads
    log one warning. No lock is needed: at worst, a race logs a line twice.

    Args:
        port_example: shows the user how to give the nodes' default port.

    Attributes:
        notices: the lines that a driver has yet to log, oldest first.
        lost_elements: the number of abandoned pops that may have lost their elements.
        count: the number of outages that were reported.
        served_at: when a node last answered; 0 if none has.
        troubled_at: when a call last failed or waited.
        needs_proof: whether to ignore replies that need no majority, such as `PONG`. Telling them
            apart costs time, so it is done only on demand.
    """

    def __init__(self, port_example: str = _PORT_EXAMPLE) -> None:
        self._port_example = port_example
        self.notices: deque[str] = deque(maxlen=_MAX_NOTICES)
        self.lost_elements = 0
        # The time and message of the last failure at each address.
        self._failures: dict[str, tuple[int, str]] = {}
        self.count = 0
        self.served_at = 0
        self.needs_proof = False
        self._warned_at: int | None = None
        self._began_at: int | None = None  # when the outage started; None until it is reported
        self.troubled_at = 0
        self._is_explained = False  # whether a warning has given the causes of this outage

    def lasted_us(self, now: int) -> int:
        """How long calls have failed or waited; 0 outside an outage, or if none is trying."""
        is_idle = now - self.troubled_at > MIN_WAIT_US
        return 0 if self._began_at is None or is_idle else self.troubled_at - self._began_at

    def ask_for_proof(self) -> None:
        self.needs_proof = True

    def note_stall(self, since: int, now: int) -> None:
        """Reports an outage whose causes are not known yet. The proxy reports even short ones."""
        self.troubled_at = now
        if self._began_at is None:
            self._begin(since)
            self.notices.append("no Quorate node answers, so commands are waiting")

    def _begin(self, since: int) -> int:
        if self._began_at is None:
            self._began_at, self.needs_proof = since, True
            self.count += 1
        return self._began_at

    def note_failure(self, address: str, failure: object, now: int) -> None:
        self._failures[address] = now, str(failure)
        self.troubled_at = now

    def note_lost_element(self, cause: object) -> None:
        self.lost_elements += 1
        self.notices.append(f"a cancelled pop may have lost an element: {cause}")

    def check(self, addresses: Sequence[str], *, waiting_since: int, now: int) -> None:
        """Adds a warning if one is due. A client calls this after a failure, if it tries again.

        Args:
            addresses: all addresses that the client tries.
            waiting_since: when its call began, or last made progress.
            now: the time in microseconds.
        """
        interval_us = REMINDER_US if self._is_explained else MIN_INTERVAL_US
        if self._warned_at is not None and now - self._warned_at < interval_us:
            return
        since = max(waiting_since, self.served_at)
        latest = self._failures.copy()
        failures = {
            address: latest[address][1]
            for address in sorted(addresses)
            if address in latest and latest[address][0] >= since
        }
        if not failures or now - since < self._patience_us(addresses, len(failures)):
            return
        self._warned_at, self._is_explained, began_at = now, True, self._begin(since)
        duration = f" for {seconds} s" if (seconds := (now - began_at) // 1_000_000) else ""
        warning = f"no Quorate node has served{duration}; still trying"
        advice = advice_on(failures, self._port_example, has_served=self.served_at > 0)
        self.notices.append(f"{warning} ({describe_failures(failures)}){advice and '. '}{advice}")

    def note_served(self, now: int) -> None:
        """Records that a node has answered a call, which ends an outage."""
        self.served_at, self.needs_proof = now, False
        if (began_at := self._began_at) is not None:
            self._began_at, self._is_explained, self._failures = None, False, {}
            if now - self.troubled_at > MAX_WAIT_US:  # no call has tried meanwhile
                duration = f"at least {_seconds(self.troubled_at - began_at)}"
            else:
                duration = _seconds(now - began_at)
            self.notices.append(f"a Quorate node serves again, after {duration}")

    def _patience_us(self, addresses: Sequence[str], failed: int) -> int:
        if failed < len(addresses):
            return MAX_WAIT_US
        if not self.served_at and all(map(is_default_of_redis, addresses)):
            return 0  # the application probably gave no address, so waiting will not help
        return MIN_WAIT_US


def _seconds(duration_us: int) -> str:
    return (
        f"{duration_us // 1_000_000} s"
        if duration_us >= 2_000_000
        else f"{duration_us / 1e6:.1f} s"
    )


REDIS_PORT = 6379
UNSUPPORTED_SERVER = "it is Redis, a similar server, or a Quorate node that is too old"
_MAX_TEXT = 200  # a failure message may come from any process that listens at the address


class _Cause(NamedTuple):
    signs: str
    text: str
    advice: str


_REFUSED = _Cause(
    r"connection refused|connect call failed",
    "connection refused",
    "Start the nodes, or correct the addresses",
)
_CAUSES = (  # the most useful advice first
    _Cause(
        r"^(UNAVAILABLE the read|UNKNOWN |NOTLEADER no leader"
        r"|NOTEXECUTED (it did not|this node cannot confirm))",
        "no majority confirms requests",
        "More than half of the nodes must run and reach each other: `quorate explain` says what "
        "is missing",
    ),
    _Cause(
        re.escape(UNSUPPORTED_SERVER),
        UNSUPPORTED_SERVER,
        "Give the addresses of Quorate's nodes, or upgrade those nodes",
    ),
    _Cause(
        r"protocol error",
        "it is not a Quorate node, or it is the port of a node's web console",
        "Give the addresses for clients, which `quorate up` prints and `--client` sets",
    ),
    _Cause(
        r"without an answer|closed|(has )?ended the connection|connection (was lost|reset)",
        "it closes the connection",
        "If that is a node's peer address (--peer), give the one for clients (--client)",
    ),
    _REFUSED,
    _Cause(
        r"cannot be looked up|name or service not known|name resolution|nodename nor servname"
        r"|no address associated",
        "no such host",
        "Check the host names",
    ),
    _Cause(
        r"time(d )?out|no answer|no reply|does not answer|no route to host|is unreachable|^$",
        "no answer",
        "Check that the nodes are running, and that no firewall blocks them",
    ),
)


def describe_failures(failures: Mapping[str, str]) -> str:
    """Lists the addresses by cause: `a:1, b:1: connection refused; c:1: no answer`."""
    addresses: dict[str, list[str]] = {}
    for address, failure in failures.items():
        cause = _cause_of(failure)
        text = failure.removeprefix(f"{address}: ").rstrip(".") if cause is None else cause.text
        shown = "".join(each if each.isprintable() else "?" for each in text[:_MAX_TEXT])
        addresses.setdefault(shown, []).append(address)
    return "; ".join(f"{', '.join(each)}: {text}" for text, each in addresses.items())


def advice_on(
    failures: Mapping[str, str], port_example: str = _PORT_EXAMPLE, *, has_served: bool = False
) -> str:
    """Returns advice for failures keyed by address; empty if no failure is recognized."""
    causes = set(map(_cause_of, failures.values()))
    if causes == {_REFUSED} and all(map(is_default_of_redis, failures)):
        return (
            f"{REDIS_PORT} is the default port of Redis clients: after `quorate up`, give the port "
            f"{DEFAULT_PORT}, as in {port_example}"
        )
    is_local_trial = not has_served and all(map(is_loopback, failures))
    if causes == {_REFUSED} and is_local_trial and DEFAULT_PORT in _ports(failures):
        return "Start a cluster with `quorate up`, or correct the addresses"
    return next((cause.advice for cause in _CAUSES if cause in causes), "")


def _ports(addresses: Iterable[str]) -> list[int]:
    return [parse_address(address).port for address in addresses]


def is_default_of_redis(address: str) -> bool:
    """Whether this is the address that Redis clients connect to by default."""
    return is_loopback(address) and parse_address(address).port == REDIS_PORT


def _cause_of(failure: str) -> _Cause | None:
    return next((each for each in _CAUSES if re.search(each.signs, failure, re.IGNORECASE)), None)
