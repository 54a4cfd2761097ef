"""What `PeerAdmission` knows of one other node: its links, its addresses and its processes."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Generic

from quorate.node.cluster.peer_decisions import LinkT
from quorate.protocol.addresses import parse_address
from quorate.wire.peer_hello import Hello

COPY_CERTAIN_AFTER_US = 10_000_000
"""Two processes with one data directory that overlap for this long are copies, not a restart.

A restart is over sooner: the links of a machine that has failed end within 5 s.
"""


@dataclass(slots=True)
class AcceptedLink:
    """An accepted link.

    Attributes:
        hello: the other node's hello.
        is_dismissed: whether one of the two nodes has notified the other of its removal.
    """

    hello: Hello
    is_dismissed: bool = False


@dataclass(slots=True)
class _SecondProcess:
    """A process that connected while another one was connected as the same node."""

    life: str
    seen_at: int
    is_copy: bool = False


@dataclass(slots=True)
class KnownPeer(Generic[LinkT]):
    """What is known of another node.

    Attributes:
        address: where it listens, by the member list or by its own hello, whichever is newer.
        hello: its latest accepted hello.
        second: the process that was last seen running alongside the sender of `hello`.
        incoming: the current link on which it sends.
        outgoing: the current link on which this node sends.
        keeps_connecting: whether this node connects to it whenever there is no outgoing link.
        attempted_address: where the current attempt to connect goes.
        failed_attempts: the number of failed attempts since `StartConnecting`.
    """

    address: str = ""
    hello: Hello | None = None
    second: _SecondProcess | None = None
    incoming: LinkT | None = None
    outgoing: LinkT | None = None
    keeps_connecting: bool = False
    attempted_address: str = ""
    failed_attempts: int = 0

    def addresses(self, links: Mapping[LinkT, AcceptedLink], given: str) -> list[str]:
        """Where the node may listen, the likeliest address first; `given` is the operator's."""
        announced = "" if self.incoming is None else links[self.incoming].hello.peer_address
        addresses = (self.address, announced if is_reachable(announced) else "", given)
        return [address for address in dict.fromkeys(addresses) if address]

    def detect_second_process(
        self, theirs: Hello, links: Mapping[LinkT, AcceptedLink], now: int
    ) -> bool:
        """Whether a process runs alongside the one that was accepted before it.

        It may run on a copy of the data directory, or be a restart while the loss of the earlier
        process's links has not been noticed yet. After `COPY_CERTAIN_AFTER_US` it is a copy, and
        stays one when the earlier process has ended.
        """
        previous = self.hello
        if previous is None or theirs.data_id != previous.data_id or theirs.life == previous.life:
            return False
        second = self.second
        if second is None or second.life != theirs.life:
            second = _SecondProcess(theirs.life, now)
        current = (self.incoming, self.outgoing)
        if any(links[link].hello.life == previous.life for link in current if link is not None):
            self.second = second
            second.is_copy = now - second.seen_at > COPY_CERTAIN_AFTER_US
            return True
        return second.is_copy


def is_reachable(text: str) -> bool:
    """Whether another node can connect to an announced address.

    A wildcard address such as 0.0.0.0 is not reachable: a node that connected to it would reach
    itself.
    """
    try:
        return not parse_address(text).is_wildcard
    except ValueError:
        return False
