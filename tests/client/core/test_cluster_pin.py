"""A Clerk stays with its cluster, and follows a successor only when its own does not serve."""

import pytest
from tests.client.core.scripted_clerk import OK, ScriptedClerk, clerk_with_session, connected_clerk

from quorate import NotExecutedError, WrongClusterError
from quorate.client.core.clerk.operations import Operation, TransactionBasis, append, get
from quorate.protocol.predecessor import Predecessor
from quorate.protocol.replies import ErrorReply
from quorate.wire.cluster_identity import ClusterIdentity

OTHER = [b"other", b"2", 1, 1, []]
NAMESAKE = [b"own", b"2", 1, 1, []]
SUCCESSOR = [b"new", b"3", 0, 1, [[b"between", b"4"], [b"own", b"1"]]]
UNKNOWN = ErrorReply("ERR", "unknown command")


def run_until_output(clerk, answering):
    """Lets only these servers answer; returns the first request of a call, or its outcome."""
    lines = []
    while clerk.now < 20_000_000:
        lines = lines or clerk.wait()
        match lines.pop(0).split():
            case ["connect", server]:
                lines += clerk.connected(server) if server in answering else clerk.lost(server)
            case [">", "QUORATE.LEADER"] if clerk.connection in clerk.servers:
                lines += clerk.reply(None)
            case [">", "QUORATE.LEADER"] | ["disconnect"]:
                pass
            case words:
                return [" ".join(words), *lines]
    return []


@pytest.mark.parametrize("cluster", [OTHER, NAMESAKE, SUCCESSOR, None])
def test_own_node_is_preferred(cluster):
    clerk = connected_clerk()
    clerk.clusters["b:1"] = cluster
    clerk.call(get("k"))
    clerk.lost()
    assert run_until_output(clerk, {"b:1", "c:1"}) == ["> GET k"]
    assert clerk.servers[clerk.connection] == "c:1"


@pytest.mark.parametrize("cluster", [OTHER, NAMESAKE])
def test_unrelated_cluster_is_an_error_until_the_own_one_is_back(cluster):
    clerk = clerk_with_session()
    clerk.clusters["b:1"] = cluster
    clerk.call(append("k", "x"))
    clerk.lost()
    clerk.call(get("k"))
    assert run_until_output(clerk, {"b:1"}) == ["3 = OutcomeUnknownError", "4 = WrongClusterError"]
    assert clerk.now >= 2_000_000
    assert isinstance(clerk.errors[4], WrongClusterError)
    assert "b:1 belongs to cluster" in str(clerk.errors[4])
    clerk.call(append("k", "y"))
    assert run_until_output(clerk, {"b:1", "c:1"})[0].startswith("> ONCE 7")
    assert clerk.servers[clerk.connection] == "c:1"


def test_successor_gets_neither_the_session_nor_a_write_in_doubt():
    clerk = clerk_with_session()
    clerk.clusters["b:1"] = SUCCESSOR
    clerk.call(append("k", "x"))
    clerk.lost()
    clerk.call(append("k", "y"))
    assert "3 = SessionExpiredError" in run_until_output(clerk, {"b:1"})
    assert clerk.now >= 2_000_000
    assert clerk.wait(1) == ["> QUORATE.SESSION"]
    assert clerk.reply(7) == ["> ONCE 7 1 0 APPEND k y"]


def test_transaction_does_not_span_two_clusters():
    clerk, basis = connected_clerk(), TransactionBasis()
    clerk.clusters["b:1"] = SUCCESSOR
    clerk.call(Operation((b"QUORATE.READ", b"k"), False, repr, basis=basis))
    clerk.reply(OK)
    clerk.lost()
    commit = Operation((b"QUORATE.EXEC",), True, repr, basis=basis)
    clerk.call(commit)
    clerk.lost()
    assert "3 = NotExecutedError" in run_until_output(clerk, {"b:1"})
    with pytest.raises(NotExecutedError, match="replaced by a restored one"):
        clerk.call(commit)


def test_redis_at_the_address_of_a_node_is_skipped():
    clerk = connected_clerk()
    clerk.clusters["b:1"] = UNKNOWN
    clerk.call(get("k"))
    clerk.lost()
    assert run_until_output(clerk, {"b:1", "c:1"}) == ["> GET k"]
    assert clerk.servers[clerk.connection] == "c:1"


def test_redis_instead_of_a_cluster_is_an_error():
    """The first releases of Quorate answer the identity query as Redis does."""
    clerk = ScriptedClerk(["a:1"])
    clerk.clusters["a:1"] = UNKNOWN
    clerk.call(get("k"))
    assert "1 = NotExecutedError" in clerk.connected()
    assert "a:1: it is Redis, a similar server, or a Quorate node that is too old" in str(
        clerk.errors[1]
    )


BY_NAME = ClusterIdentity("a")


@pytest.mark.parametrize(
    ("one", "other", "is_one_cluster"),
    [
        (BY_NAME, BY_NAME, True),
        (BY_NAME, ClusterIdentity("b"), False),
        (BY_NAME, ClusterIdentity("a", "raised to level 7"), True),
        (BY_NAME, ClusterIdentity("a", "founded at level 7", is_always_known=True), False),
        (BY_NAME, ClusterIdentity("a", "1", predecessors=(Predecessor("a", ""),)), False),
        (ClusterIdentity("a", "1"), ClusterIdentity("a", "2"), False),
    ],
)
def test_clusters_are_told_apart_by_identity_else_by_name(one, other, is_one_cluster):
    assert one.matches(other) == other.matches(one) == is_one_cluster


def test_backup_may_be_older_than_the_identity():
    restored = ClusterIdentity("b", "2", predecessors=(Predecessor("a", ""),))
    assert restored.succeeds(ClusterIdentity("a", "1"))
    assert not restored.succeeds(ClusterIdentity("c"))
