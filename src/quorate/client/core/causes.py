"""Why a node does not serve a client, in a few words, and what to do about it.

A failure is recognized by its text. The system, redis-py, the nodes and this package each word it
in their own way; a text that is not recognized is shown as it is.
"""

import re
from collections.abc import Mapping
from typing import NamedTuple

from quorate.protocol.addresses import DEFAULT_PORT, is_loopback, parse_address

REDIS_PORT = 6379
IS_REDIS = "it is no Quorate node, but Redis or a similar server"
_MAX_TEXT = 200  # it may come from any program that listens at the address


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
    _Cause(re.escape(IS_REDIS), IS_REDIS, "Give the addresses of Quorate's nodes"),
    _Cause(
        r"protocol error",
        "it is no Quorate node, or the port of a node's web console",
        "Give the addresses for clients, which `quorate up` prints and `--client` sets",
    ),
    _Cause(
        r"without an answer|closed|(has )?ended the connection|connection (was lost|reset)",
        "it closes the connection",
        "If that is a node's address for the other nodes (--peer), give the one for clients "
        "(--client)",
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
        "Check that the nodes run, and that no firewall blocks them",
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


def advice_on(failures: Mapping[str, str]) -> str:
    """Returns what to do about these failures, by address; empty if none is recognized."""
    causes = set(map(_cause_of, failures.values()))
    if causes == {_REFUSED} and all(map(is_default_of_redis, failures)):
        return (
            f"{REDIS_PORT} is the default port of Redis clients: after `quorate up`, give the port "
            f"{DEFAULT_PORT}, as in quorate.Redis(port={DEFAULT_PORT})"
        )
    if causes == {_REFUSED} and all(map(is_loopback, failures)):
        return "Start a cluster with `quorate up`, or correct the addresses"
    return next((cause.advice for cause in _CAUSES if cause in causes), "")


def is_default_of_redis(address: str) -> bool:
    """Whether a client of Redis connects there if it is given no address."""
    return is_loopback(address) and parse_address(address).port == REDIS_PORT


def _cause_of(failure: str) -> _Cause | None:
    return next((each for each in _CAUSES if re.search(each.signs, failure, re.IGNORECASE)), None)
