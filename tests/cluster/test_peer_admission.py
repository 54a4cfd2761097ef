"""Which servers are accepted, and where to connect. No sockets: links are named by texts."""

import msgspec
import pytest
from tests.node.memory_cluster import Cluster

from quorate.cluster.peer_admission import (
    COPY_CERTAIN_AFTER_US,
    MAX_NON_MEMBER_PEERS,
    MAX_PENDING_HANDSHAKES,
    PeerAdmission,
)
from quorate.cluster.peer_decisions import (
    AbortLink,
    AcceptLink,
    CloseLink,
    Decision,
    DismissPeer,
    LinkDown,
    LinkUp,
    RefuseLink,
    RememberPeer,
    RetryNow,
    StartConnecting,
    StopConnecting,
)
from quorate.raft.configuration import Configuration, Member, Membership, NodeId
from quorate.raft.ready import Acknowledged
from quorate.wire.announcement import OLDEST_PEER_RELEASE, RELEASE_PREFIX
from quorate.wire.peer_hello import Hello

ONE, TWO, THREE = NodeId(1), NodeId(2), NodeId(3)
MEMBERS = tuple(Member(node, f"host-{node}:1") for node in (ONE, TWO, THREE))


def hello_of(node: int, **fields: object) -> Hello:
    hello = Hello(
        cluster_id="c",
        sender=NodeId(node),
        to=None,
        data_id=f"data of {node}",
        boot=1,
        client_address="",
        peer_address=f"host-{node}:1",
        life="first",
    )
    return msgspec.structs.replace(hello, **fields)


def committed(members: tuple[Member, ...], index: int, removed: tuple[str, ...] = ()) -> Membership:
    configuration = Configuration(members, removed=removed)
    return Membership(configuration, index, configuration, index)


class Server:
    """Node 1, whose time stands still until a test moves it."""

    def __init__(self, members: tuple[Member, ...] = MEMBERS, **options: object) -> None:
        self.now = 0
        self.admission = PeerAdmission[str](
            hello_of(1), committed(members, 0), data_ids={}, **options
        )
        self.admission.start()
        self.first_decisions = self.admission.take_decisions()

    def opened(self, link: str) -> list[Decision[str]]:
        self.admission.incoming_opened(link)
        return self.admission.take_decisions()

    def called(
        self, link: str, theirs: Hello, acknowledged: Acknowledged | None = None
    ) -> list[Decision[str]]:
        """Another server opens a link and sends its hello."""
        assert self.opened(link) == []
        return self._judge(link, self.admission.hello_to(None), theirs, acknowledged)

    def answered(self, link: str, theirs: Hello) -> list[Decision[str]]:
        """A server to which this one has opened a link sends its hello."""
        return self._judge(link, self.admission.hello_to(theirs.sender), theirs, None)

    def _judge(
        self, link: str, mine: Hello, theirs: Hello, acknowledged: Acknowledged | None
    ) -> list[Decision[str]]:
        self.admission.hello_received(link, mine, theirs, self.now, acknowledged=acknowledged)
        return self.admission.take_decisions()

    def lost(self, link: str) -> list[Decision[str]]:
        self.admission.link_lost(link)
        return self.admission.take_decisions()

    def members_changed(self, membership: Membership) -> list[Decision[str]]:
        self.admission.members_changed(membership, self.now)
        return self.admission.take_decisions()

    def addresses(self, node: NodeId, attempts: int) -> list[str]:
        """Returns the addresses of attempts to connect that all fail."""
        addresses = []
        for _ in range(attempts):
            addresses.append(self.admission.next_address(node))
            self.admission.attempt_failed(node)
        return addresses


def reason_in(decisions: list[Decision[str]]) -> str:
    """Returns the reason of the only decision, which refuses a link."""
    (decision,) = decisions
    assert isinstance(decision, RefuseLink)
    return decision.refusal.reason


# --------------------------------------------------------------------- links


def test_members_are_connected_to() -> None:
    server = Server()
    assert server.first_decisions == [StartConnecting(TWO), StartConnecting(THREE)]
    assert server.answered("to 2", hello_of(2)) == [
        RememberPeer(TWO, "data of 2"),
        AcceptLink("to 2"),
        LinkUp(TWO, hello_of(2)),
    ]
    assert server.admission.outgoing(TWO) == "to 2"
    assert server.lost("to 2") == [LinkDown(TWO)]
    assert server.admission.outgoing(TWO) is None


def test_a_caller_is_retried_now() -> None:
    # A leader may need that server for a majority, and would otherwise wait for up to a second.
    server = Server()
    decisions = server.called("from 2", hello_of(2))
    assert decisions == [RememberPeer(TWO, "data of 2"), RetryNow(TWO), AcceptLink("from 2")]
    server.answered("to 2", hello_of(2))
    assert server.called("from 2 again", hello_of(2)) == [
        CloseLink("from 2"),
        AcceptLink("from 2 again"),
    ]
    assert server.lost("from 2") == [], "another link has replaced it"
    assert server.lost("from 2 again") == [LinkDown(TWO)]


def test_a_refused_server_is_not_remembered() -> None:
    server = Server()
    decisions = server.called("from 2", hello_of(2, cluster_id="another"))
    assert "belongs to cluster 'another'" in reason_in(decisions)
    assert server.lost("from 2") == []
    assert server.admission.incoming(TWO) is None


def test_the_oldest_pending_handshake_yields() -> None:
    server = Server()
    for number in range(MAX_PENDING_HANDSHAKES):
        assert server.opened(f"silent {number}") == []
    (decision,) = server.opened("one more")
    reason = f"{MAX_PENDING_HANDSHAKES} newer connections are also waiting for a handshake"
    assert decision == AbortLink("silent 0", reason)


# --------------------------------------------------------------------- servers that are no members


def test_a_non_member_is_called_back() -> None:
    # An added server may learn that it is a member before this one does, and may need this one.
    server = Server(MEMBERS[:1])
    assert server.called("from 3", hello_of(3)) == [StartConnecting(THREE), AcceptLink("from 3")]
    assert server.admission.next_address(THREE) == "host-3:1"
    assert server.lost("from 3") == [LinkDown(THREE), StopConnecting(THREE)]


def test_a_non_member_is_remembered_later() -> None:
    server = Server(MEMBERS[:1])
    server.called("from 2", hello_of(2))
    assert server.members_changed(committed(MEMBERS[:2], 1)) == [RememberPeer(TWO, "data of 2")]


def test_a_joined_server_is_not_remembered() -> None:
    # It may have the id of an earlier member whose removal is undone, because that entry was not
    # committed. Then it would be taken for that member, although its log is empty.
    server = Server()
    decisions = server.called("from 2", hello_of(2, has_joined=True, member_since=1))
    assert decisions == [RetryNow(TWO), AcceptLink("from 2")]


def test_few_non_members_are_kept() -> None:
    # Any program may claim to be a server.
    server = Server(MEMBERS[:1])
    for number in range(MAX_NON_MEMBER_PEERS):
        server.called(f"guest {number}", hello_of(100 + number))
    server.answered("to guest 0", hello_of(100))
    reason = f"{MAX_NON_MEMBER_PEERS} newer connections are also from non-members"
    assert server.called("one more", hello_of(99)) == [
        StopConnecting(NodeId(101)),
        AbortLink("guest 1", reason),
        LinkDown(NodeId(101)),
        StartConnecting(NodeId(99)),
        AcceptLink("one more"),
    ], "guest 0 was accepted again"
    assert server.lost("guest 1") == []


# --------------------------------------------------------------------- changes of the members


def test_a_removed_server_is_dismissed() -> None:
    server = Server()
    server.called("from 2", hello_of(2))
    server.answered("to 2", hello_of(2))
    gone = committed((MEMBERS[0], MEMBERS[2]), 1, removed=("data of 2",))
    (dismissal,) = server.members_changed(gone)
    assert isinstance(dismissal, DismissPeer)
    assert dismissal.link == "from 2"
    assert "node 2 was removed from the cluster" in dismissal.reason
    assert server.members_changed(gone) == [], "it has been told"
    assert server.lost("from 2") == [LinkDown(TWO)]
    assert server.admission.outgoing(TWO) == "to 2", "it gets answers to what it had sent"
    server.admission.dismissal_ended("from 2", TWO)
    assert server.admission.take_decisions() == [StopConnecting(TWO)]


def test_a_dismissal_ends_the_link() -> None:
    server = Server()
    server.called("from 2", hello_of(2))
    server.members_changed(committed((MEMBERS[0],), 1, removed=("data of 2",)))
    server.admission.dismissal_ended("from 2", TWO)
    assert server.admission.take_decisions() == [CloseLink("from 2")]
    assert server.lost("from 2") == [LinkDown(TWO), StopConnecting(TWO)]


def test_a_removal_is_no_lost_link() -> None:
    # A server that reports the removal may still answer on the link that it opened.
    server = Server()
    server.answered("to 2", hello_of(2))
    server.admission.removal_reported("to 2")
    assert server.lost("to 2") == []


def test_recovery_has_removed_no_member() -> None:
    # `quorate recover` was run on one node although the others still serve. They must continue.
    server = Server()
    server.members_changed(committed(MEMBERS[:1], 1, removed=("data of 2",)))
    (decision,) = server.called("from 2", hello_of(2, cluster_id="the one before"))
    assert isinstance(decision, RefuseLink)
    assert not decision.refusal.was_removed


def test_a_successor_takes_over_the_links() -> None:
    # The former node with this id may hang, and its links stay open.
    former = msgspec.structs.replace(MEMBERS[1], data_id="data of 2")
    new = Member(TWO, "elsewhere:1", "", "new")
    server = Server((MEMBERS[0], former))
    server.called("from 2", hello_of(2))
    server.answered("to 2", hello_of(2))
    decisions = server.members_changed(committed((MEMBERS[0], new), 2, removed=("data of 2",)))
    assert [type(decision) for decision in decisions] == [DismissPeer, AbortLink]
    assert server.lost("to 2") == [LinkDown(TWO)]
    assert server.admission.next_address(TWO) == "elsewhere:1"


def test_two_servers_with_one_number_take_no_turns() -> None:
    # One was removed, and the other has its id now. This server does not know that yet.
    server = Server(MEMBERS[:1])
    server.called("former", hello_of(2, data_id="former", member_since=5))
    server.called("new", hello_of(2, data_id="new", member_since=10))
    assert "was replaced" in reason_in(server.called("former again", hello_of(2, data_id="former")))


# --------------------------------------------------------------------- restarts and copies


def test_a_restart_replaces_the_links() -> None:
    server = Server()
    server.answered("to 2", hello_of(2))
    server.lost("from 2")
    server.lost("to 2")
    second = hello_of(2, life="second", boot=2)
    assert server.called("from 2 again", second) == [RetryNow(TWO), AcceptLink("from 2 again")]


def test_a_second_process_has_to_wait() -> None:
    # It may run on a copy of another node's directory, which looks like a restart of that node.
    server = Server()
    server.called("from 2", hello_of(2))
    second = hello_of(2, life="second", boot=2)
    assert "while the one before it was still connected" in reason_in(
        server.called("from the second", second)
    )
    server.lost("from 2")
    assert AcceptLink("again") in server.called("again", second)


def test_a_copy_is_never_accepted() -> None:
    # Otherwise the copy would replace the node at its next restart.
    server = Server()
    server.called("from 2", hello_of(2))
    copy = hello_of(2, life="copy", boot=2)
    reason_in(server.called("copy", copy))
    server.now += COPY_CERTAIN_AFTER_US + 1
    reason_in(server.called("copy again", copy))
    server.lost("from 2")
    reason_in(server.called("copy alone", copy))
    restarted = hello_of(2, life="third", boot=2)
    assert AcceptLink("restarted") in server.called("restarted", restarted)


def test_a_backup_is_called_outdated() -> None:
    server = Server()
    server.called("from 2", hello_of(2, boot=5))
    server.lost("from 2")
    (decision,) = server.called("backup", hello_of(2, life="second", boot=4))
    assert isinstance(decision, RefuseLink)
    assert decision.refusal.is_outdated


def test_a_copy_that_lacks_entries_is_outdated() -> None:
    server = Server()
    server.called("from 2", hello_of(2))
    server.lost("from 2")
    copy = hello_of(2, life="second", boot=2, first_term=3, first_index=6)
    (decision,) = server.called("copy", copy, Acknowledged(term=3, index=7))
    assert isinstance(decision, RefuseLink)
    assert decision.refusal.is_outdated


# --------------------------------------------------------------------- addresses


def test_a_moved_member_announces_its_address() -> None:
    server = Server()
    assert server.addresses(TWO, 1) == ["host-2:1"]
    server.called("from 2", hello_of(2, peer_address="new:1"))
    assert server.addresses(TWO, 2) == ["new:1", "new:1"]


@pytest.mark.parametrize("everywhere", ["0.0.0.0:1", "[::]:1", "no address"])
def test_some_announced_addresses_are_ignored(everywhere) -> None:
    server = Server()
    server.called("from 2", hello_of(2, peer_address=everywhere))
    assert server.addresses(TWO, 2) == ["host-2:1", "host-2:1"]


def test_an_attempt_to_an_old_address_is_abandoned() -> None:
    server = Server()
    server.admission.next_address(TWO)
    decisions = server.called("from 2", hello_of(2, peer_address="new:1"))
    assert decisions[1:] == [StartConnecting(TWO), AcceptLink("from 2")]


def test_the_members_list_changes_an_address() -> None:
    # The operator may have mistyped it, so the address that the server announces is tried too.
    server = Server()
    server.called("from 2", hello_of(2))
    mistyped = Member(TWO, "mistyped:1", "", "data of 2")
    server.members_changed(committed((MEMBERS[0], mistyped), 1))
    assert server.addresses(TWO, 3) == ["mistyped:1", "host-2:1", "mistyped:1"]


def test_the_operators_addresses_are_tried_too() -> None:
    # All nodes moved while they were stopped, so none can announce its new address to the others.
    server = Server(given_addresses={TWO: "given:1"})
    assert server.addresses(TWO, 3) == ["host-2:1", "given:1", "host-2:1"]


def test_only_the_first_address_has_to_work() -> None:
    # Another server may refuse at another address, while the member itself is only down.
    server = Server(given_addresses={TWO: "given:1"})
    failures = []
    for _ in range(4):
        server.admission.next_address(TWO)
        failures.append(server.admission.attempt_failed(TWO))
    assert failures == [True, False, True, False]


def test_a_bootstrap_waits_for_a_member_that_is_too_old() -> None:
    """The first releases do not announce their data, which would rule a bootstrap out."""
    founding = Cluster()[1].node.founding
    current = (RELEASE_PREFIX + OLDEST_PEER_RELEASE,)
    mine = hello_of(1, features=current)
    admission = PeerAdmission[str](mine, committed(MEMBERS, 0), data_ids={}, founding=founding)
    admission.start()
    for theirs in (hello_of(2, to=ONE, features=current), hello_of(3, to=ONE)):
        admission.hello_received(theirs.data_id, mine, theirs, 0, acknowledged=None)
    assert founding.silent_members(0) == [THREE]
