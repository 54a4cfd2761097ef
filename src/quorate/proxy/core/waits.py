"""Keeps many blocked clients cheap.

A wait notices a frozen node only at the end of a slice, and each slice costs the node a read. So
only a few waits on each node have short slices. The others are sent again when any link has left
their node for its silence. The first slice of a connection is always short.
"""

from functools import partial
from typing import NamedTuple

from quorate.client.core.engine.route import KnownCluster
from quorate.client.core.pipelines.link import CommandLink
from quorate.client.core.pipelines.requests import LinkRequest
from quorate.client.core.pipelines.waiting import BlockingCalls
from quorate.proxy.core.links import DrivenLink, ProxyHost

SHORT_SLICE_US = 500_000
LONG_SLICE_US = 5_000_000
MAX_SHORT_SLICES = 32
"""On one node at a time."""
_CHECK_US = 100_000


class _WaitSlice(NamedTuple):
    request: LinkRequest
    server: str
    began_at: int


class ProxyWaits:
    def __init__(self, host: ProxyHost, cluster: KnownCluster) -> None:
        self._host = host
        self._cluster = cluster
        self._short: dict[DrivenLink, _WaitSlice] = {}
        self._long: dict[DrivenLink, _WaitSlice] = {}

    def prepare(self, link: DrivenLink, request: LinkRequest, calls: BlockingCalls) -> None:
        """Chooses the length of a slice that is submitted next."""

        def choose(core: CommandLink, now: int) -> None:
            if (server := core.current_server) is None:
                return
            if not self._short and not self._long:
                self._host.call_later(_CHECK_US, self._check)
            self._short = _in_progress(self._short)
            if sum(each.server == server for each in self._short.values()) < MAX_SHORT_SLICES:
                self._short[link] = _WaitSlice(request, server, now)
            else:
                self._long[link] = _WaitSlice(request, server, now)
                calls.next_slice_us = LONG_SLICE_US

        link.post(choose)

    def _check(self) -> None:
        self._short, self._long = _in_progress(self._short), _in_progress(self._long)
        server, left_at = self._cluster.last_silent
        for link, wait in list(self._long.items()):
            if wait.began_at <= left_at and wait.server == server:
                del self._long[link]
                link.post(partial(_send_again, wait.request))
        if self._short or self._long:
            self._host.call_later(_CHECK_US, self._check)


def _in_progress(slices: dict[DrivenLink, _WaitSlice]) -> dict[DrivenLink, _WaitSlice]:
    return {link: each for link, each in slices.items() if each.request.ticket is not None}


def _send_again(request: LinkRequest, core: CommandLink, now: int) -> None:
    if request.ticket is not None:
        core.disconnected(now)  # it then tries the node that another link has chosen
