"""Asks a silent node, on a second connection, whether long commands keep it busy.

If they do, the Clerk keeps waiting. Another node would have to wait for the same writes, or
begin a long read again, and so would every further one.
"""

import msgspec

from quorate.client.core.clerk.link import Serving
from quorate.client.core.clerk.requests import Arguments
from quorate.wire.resp_client import ReceivedReply

BUSY_QUERY: Arguments = (b"QUORATE.BUSY",)
PROBE_TIMEOUT_S = 1.0
"""The time in which a silent node must confirm that it is only busy, for `client.drivers`."""
PROBED_AT_PERCENT = 80
"""The share of the reply timeout after which a node is probed. An idle node answers sooner."""


class BusyProbe(msgspec.Struct, eq=False):
    """A second connection that sends only `BUSY_QUERY`.

    Attributes:
        link: the silent connection.
        requests: the login, if there is one, and the query.
        replies: how many replies have arrived.
    """

    link: Serving
    requests: list[Arguments]
    replies: int = 0

    @property
    def is_needed(self) -> bool:
        """Whether it has no answer, and the node is still silent."""
        link = self.link
        is_silent = link.probed_for == link.silent_since and bool(link.in_flight)
        return is_silent and self.replies < len(self.requests)

    def received(self, reply: ReceivedReply, now: int) -> None:
        self.replies += 1
        if self.replies == len(self.requests) and reply == 1:
            self.link.bytes_moved(now)
