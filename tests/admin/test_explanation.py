"""The advice of `quorate explain`, from the statuses of the nodes."""

import msgspec
import pytest
from tests.cli import fake_servers

from quorate.admin.explanation import explanation
from quorate.admin.survey import NoStatus
from quorate.node.findings.tracker import FindingTracker
from quorate.protocol.status import DiskStatus, LinkFailure, LinkStatus


def member(node, *, votes=True, silent_ms=None, is_in_touch=None, data_id=""):
    """A member as another node sees it; only the leader knows how long it has been silent."""
    return msgspec.structs.replace(
        fake_servers.member(node, f"127.0.0.1:700{node}"),
        votes=votes,
        peer_address=f"127.0.0.1:800{node}",
        data_id=data_id,
        match_index=None if silent_ms is None else 10,
        silent_ms=silent_ms,
        is_in_touch=is_in_touch,
    )


def status(node, role="follower", **changes):
    """The status of one of three nodes; by default it is up to date and knows no leader."""
    usual = fake_servers.status(
        node,
        f"127.0.0.1:700{node}",
        *(member(1), member(2), member(3)),
        role=role,
        term=5,
        last_term=5,
        commit_index=10,
        last_applied=10,
        last_index=10,
        durable_index=10,
        data_id="d",
    )
    return msgspec.structs.replace(usual, **changes)


def leader(*others, **changes):
    return status(1, "leader", members=(member(1, data_id="d"), *others), **changes)


def in_touch(node, *, silent_ms=10):
    return member(node, silent_ms=silent_ms, is_in_touch=True)


def silent(node, *, silent_ms):
    return member(node, silent_ms=silent_ms, is_in_touch=False)


def wiped(node, **changes):
    """The status of a member that was started with `--join` on an empty directory."""
    new = status(node, data_id=f"new data of {node}", members=(), configuration_index=0)
    return msgspec.structs.replace(new, **{"last_index": 0, "last_term": 0, **changes})


KNOWN = tuple(member(node, data_id=f"data of {node}") for node in (1, 2, 3))


def no_link(to, trouble, *, is_refused=False):
    failure = LinkFailure.REFUSED if is_refused else LinkFailure.PORT_CLOSED
    return (LinkStatus(to, is_up=False, is_refused=is_refused, trouble=trouble, failure=failure),)


def reporting(*statuses):
    """Adds the findings that the nodes report in these states, under steady progress."""
    for each in statuses:
        tracker = FindingTracker()
        tracker.update(each, 0)
        later = msgspec.structs.replace(each, commit_index=each.last_index)
        yield msgspec.structs.replace(each, findings=tracker.update(later, 60_000_000))


LINK_TO_1 = (LinkStatus(1, is_up=True, is_refused=False, trouble=""),)
CUT = no_link(3, "127.0.0.1:8003: Connection refused")
REFUSED = no_link(2, "node 2 has lost its data", is_refused=True)
REFUSED_LINE = "warning: node 1: cannot reach node 2 (node 2 has lost its data): follow the advice"
NO_SPARE = "warning: node 1: only 2 of the 3 voters answer, and the cluster stops if one more"
STRANGE = no_link(3, "not a quorate server, it sent b'refused: it refuses'")


@pytest.mark.long
@pytest.mark.parametrize(
    ("statuses", "serves", "texts"),
    [
        pytest.param([], False, ["none of these nodes answers: start them"], id="no answer"),
        pytest.param(
            [leader(in_touch(2), in_touch(3)), status(2), status(3)],
            True,
            ["node 1 leads term 5: nothing is wrong"],
            id="healthy",
        ),
        pytest.param(
            [leader(in_touch(2, silent_ms=2900), in_touch(3, silent_ms=2900))],
            True,
            ["node 1 leads term 5"],
            id="rare heartbeats",
        ),
        pytest.param(
            [
                leader(
                    msgspec.structs.replace(in_touch(2), answer_ms=251),
                    msgspec.structs.replace(in_touch(3), answer_ms=250),
                    election_timeout_ms=500,
                )
            ],
            True,
            [
                "node 1 leads term 5",
                "warning: node 1: voter 2 takes 251 ms to answer, more than half an election timeo",
            ],
            id="slow answers",
        ),
        pytest.param(
            [leader(in_touch(2), silent(3, silent_ms=90_000), links=CUT), status(2)],
            True,
            [
                "node 1 leads term 5",
                (
                    "warning: node 1: voter 3 has not answered the leader for 90 s (127.0.0.1:"
                    "8003: Connection refused): start it, or check the network; if it is lost for "
                    "good, run `quorate member remove 3` [follower-silent]"
                ),
                NO_SPARE,
            ],
            id="one is down",
        ),
        pytest.param(
            [leader(silent(2, silent_ms=3000), in_touch(3), links=REFUSED), status(2), status(3)],
            True,
            [
                "node 1 leads term 5",
                "critical: node 2: it cannot reach a leader",
                REFUSED_LINE,
                NO_SPARE,
            ],
            id="one is refused",
        ),
        pytest.param(
            [leader(in_touch(2), silent(3, silent_ms=3000), links=STRANGE), status(2)],
            True,
            [
                "node 1 leads term 5",
                "warning: node 1: voter 3 has not answered the leader for 3 s (not a quorate",
                NO_SPARE,
            ],
            id="the word refused in an answer",
        ),
        pytest.param(
            [leader(in_touch(2), silent(3, silent_ms=3000), links=CUT), status(2), status(3)],
            True,
            [
                "node 1 leads term 5",
                "critical: node 3: it cannot reach a leader",
                "warning: node 1: voter 3 has not answered the leader for 3 s (127.0.0.1:8003: ",
                NO_SPARE,
                "node 3 is running: check the network between node 1 and node 3",
            ],
            id="one answers here, but not the leader",
        ),
        pytest.param(
            [leader(in_touch(2), in_touch(3), last_index=14), status(2), status(3)],
            True,
            ["node 1 leads term 5: nothing is wrong"],
            id="under load",
        ),
        pytest.param(
            [leader(silent(2, silent_ms=600), silent(3, silent_ms=600))],
            False,
            [
                "node 1 leads term 5, but a majority does not answer it",
                "2 of the 3 voters are needed, but only 1 can be reached from this machine",
                "voter 2 at 127.0.0.1:7002 cannot be reached: start it",
                "voter 3 at 127.0.0.1:7003 cannot be reached",
                "if a majority of the voters is lost for ever, `quorate recover`",
                "warning: node 1: voter 2 has not answered",
                "warning: node 1: voter 3 has not answered",
            ],
            id="a leader without a majority",
        ),
        pytest.param(
            [status(1), status(2, last_index=7), status(3, snapshot_is_lost=True)],
            False,
            [
                "there is no leader",
                "node 2 cannot lead: its log ends with entry 7 of term 5, the log of node 1",
                "3 of the 3 voters answer: they may be electing a leader, so",
                "critical: node 3: its snapshot is lost",
            ],
            id="some cannot lead",
        ),
        pytest.param(
            [status(1, links=(*REFUSED, *CUT)), status(2, links=(*no_link(1, "lost"), *CUT))],
            False,
            [
                "there is no leader",
                "2 of the 3 voters answer, but none of them reaches a majority: check the network",
                REFUSED_LINE,
                "warning: nodes 1, 2: cannot reach node 3 (127.0.0.1:8003: Connection refused)",
                "warning: node 2: cannot reach node 1 (lost)",
            ],
            id="no majority between the nodes",
        ),
        pytest.param(
            [status(1, links=REFUSED), status(2)],
            False,
            [
                "there is no leader",
                "2 of the 3 voters answer",
                REFUSED_LINE,
            ],
            id="refused, but not known to be wiped",
        ),
        pytest.param(
            [
                status(1, members=KNOWN, data_id="data of 1", links=REFUSED),
                wiped(2, client_address="127.0.0.1:9999"),
                status(3, members=KNOWN, data_id="data of 3", links=REFUSED),
            ],
            False,
            [
                "there is no leader",
                "node 2 at 127.0.0.1:9999 has lost its data and does not count as a voter: sta",
                "  if that directory is lost, wait until there is a leader, then run `quorate me",
                "2 of the 3 voters answer: they may be electing a leader, so",
                "warning: nodes 1, 3: cannot reach node 2",
            ],
            id="wiped",
        ),
        pytest.param(
            [
                status(1, members=KNOWN, data_id="data of 1", links=REFUSED),
                wiped(2, data_id="newer data of 2"),
                wiped(2),
            ],
            False,
            [
                "there is no leader",
                "2 of the 3 voters are needed, but only 1 can be reached from this machine",
                "node 2 at 127.0.0.1:7002 has lost its data and does not count as a voter: sta",
                "voter 3 at 127.0.0.1:7003 cannot be reached",
                "if a majority of the voters is lost for ever, `quorate recover`",
                REFUSED_LINE,
            ],
            id="wiped when there is no majority without it",
        ),
        pytest.param(
            [
                leader(
                    member(2, silent_ms=5000, is_in_touch=False, data_id="data of 2"),
                    member(3, silent_ms=5000, is_in_touch=False, data_id="data of 3"),
                    links=REFUSED,
                ),
                wiped(2, members=KNOWN, links=no_link(1, "rejoin")),
                wiped(3),
            ],
            False,
            [
                "node 1 leads term 5, but a majority does not answer it",
                "2 of the 3 voters are needed, but only 1 can be",
                "node 2 at 127.0.0.1:7002 has lost its data",
                "node 3 at 127.0.0.1:7003 has lost its data",
                "if a majority of the voters is lost for ever, `quorate recover`",
                "warning: node 1: voter 3 has not answered",
                REFUSED_LINE,
            ],
            id="all others are wiped",
        ),
        pytest.param(
            [wiped(1), status(2, configuration_index=0)],
            False,
            [
                "there is no leader",
                "2 of the 3 voters are needed",
                "node 1 at 127.0.0.1:7001 has lost its data",
                "voter 3 at 127.0.0.1:7003 cannot be reached",
                "if a majority of the voters is lost for ever",
            ],
            id="wiped before its data was known",
        ),
        pytest.param(
            [
                status(1, members=KNOWN, data_id="data of 1"),
                status(2, members=KNOWN, data_id="data of 2"),
                wiped(2),
                wiped(2, data_id="newer data of 2"),
            ],
            False,
            [
                "there is no leader",
                "2 of the 3 voters answer",
                "node 2 at 127.0.0.1:7002 is not the member with that id: to replace the memb",
                "node 2 at 127.0.0.1:7002 is not the member with that id: ",
            ],
            id="another node with a voter's number",
        ),
        pytest.param(
            [
                leader(
                    member(2, silent_ms=10, is_in_touch=True, data_id="data of 2"),
                    data_id="d",
                ),
                status(1, client_address="127.0.0.1:9999", data_id="old", links=REFUSED),
                status(2, data_id="data of 2"),
                status(4, data_id="older", links=REFUSED),
                wiped(5),
            ],
            True,
            [
                "node 1 leads term 5",
                "warning: node 1: the cluster has only two voters, and stops if either fails",
                "node 1 at 127.0.0.1:9999 is no longer a member: stop it",
                "node 4 at 127.0.0.1:7004 is no longer a member: stop it",
                "node 5 at 127.0.0.1:7005 is not a member yet: run `quorate member add 127.0",
            ],
            id="non-members",
        ),
        pytest.param(
            [status(2, leader=1, links=(*LINK_TO_1, *CUT))],
            True,
            [
                "node 1 leads term 5, according to node 2",
                "warning: node 2: cannot reach node 3 (127.0.0.1:8003",
            ],
            id="the leader is out of reach",
        ),
        pytest.param(
            [status(2, links=(*LINK_TO_1, *CUT))],
            False,
            [
                "no leader is known to node 2",
                "1 of the 3 voters answer, and 1 more run: they may be electing a leader",
                "warning: node 2: cannot reach node 3",
            ],
            id="an election out of reach",
        ),
        pytest.param(
            [leader(in_touch(2), in_touch(3), term=4), status(2, leader=3, term=5)],
            True,
            ["node 3 leads term 5, according to node 2"],
            id="an old leader, and a new one out of reach",
        ),
        pytest.param(
            [status(2, leader=1, term=4), status(3, "candidate", term=5)],
            False,
            ["there is no leader", "2 of the 3 voters answer: they may be electing a leader, so"],
            id="an old leader out of reach",
        ),
        pytest.param(
            [status(node, last_index=0, last_term=0, abstains=True) for node in (1, 2)],
            False,
            [
                "there is no leader",
                (
                    "the nodes that answer have no data, and bootstrap the cluster only when all "
                    "members"
                ),
                "voter 3 at 127.0.0.1:7003 cannot be reached: start it",
            ],
            id="a founding waits",
        ),
        pytest.param(
            [status(2), status(3, last_index=0, last_term=0, abstains=True)],
            False,
            [
                "there is no leader",
                "node 3 has no data, and does not vote before a leader has sent it some",
                "voter 1 at 127.0.0.1:7001 cannot be reached: start it",
                "if a majority of the voters is lost for ever, `quorate recover`",
            ],
            id="a late member has no vote",
        ),
        pytest.param(
            [status(4, members=())],
            False,
            ["node 4 is not a member of a cluster yet: run `quorate member add 127.0.0.1:7004`"],
            id="not a member yet",
        ),
    ],
)
def test_explanation(statuses, serves, texts):
    lines, does_serve = explanation([*reporting(*statuses)])
    assert does_serve is serves
    if lines[0].startswith(("there is no leader", "no leader is known")):
        lines.remove(next(line for line in lines if line.endswith("[no-leader]")))
    assert len(lines) == len(texts), lines
    for line, text in zip(lines, texts, strict=True):
        assert line.startswith(text)


def test_only_a_learner_answers():
    members = (member(1), member(2), member(3), member(4, votes=False))
    links = tuple(LinkStatus(to, is_up=True, is_refused=False, trouble="") for to in (1, 2, 3))
    lines, serves = explanation([status(4, members=members, links=links)])
    assert serves is False
    known, answers, finding = lines
    assert finding.startswith("critical: node 4: it cannot reach a leader")
    assert known == "no leader is known to node 4"
    assert answers.startswith("0 of the 3 voters answer, and 3 more run: they may be electing")


def test_nodes_out_of_reach_from_here():
    errors = {
        "127.0.0.1:7001": NoStatus("127.0.0.1:7001 did not answer within 2 s", is_silent=True)
    }
    lines, serves = explanation([status(2, leader=1)], errors)
    assert serves is True
    assert lines == [
        "node 1 leads term 5, according to node 2",
        "this machine cannot reach node 1: 127.0.0.1:7001 did not answer within 2 s",
    ]


def test_a_node_that_listens_on_loopback():
    """Debian's /etc/hosts maps the machine's own name to 127.0.1.1."""
    members = (
        msgspec.structs.replace(member(1), peer_address="m1:1", client_address="m1:2"),
        msgspec.structs.replace(member(2), peer_address="m2:1", client_address="m2:2"),
    )
    hidden = status(
        1,
        members=members,
        peer_address="m1:1",
        client_address="m1:2",
        peer_sockets=("127.0.1.1:1",),
        client_sockets=("127.0.1.1:2",),
    )
    lines, _ = explanation([hidden])
    assert lines[-1].startswith(
        "warning: node 1: no other machine reaches node 1 at m1:1 and m1:2: it listens only on "
        "127.0.1.1:1 and 127.0.1.1:2, inside its machine: if /etc/hosts on its machine maps"
    )
    reached = msgspec.structs.replace(hidden, peer_sockets=("192.0.2.1:1",), client_sockets=())
    assert "no other machine" not in explanation([reached])[0][-1]


@pytest.mark.parametrize(
    ("changes", "text"),
    [
        ({"max_memory": 22 * 2**20}, "nothing is wrong"),
        ({"data_bytes": 0}, "nothing is wrong"),
        ({"memory_bytes": 0}, "nothing is wrong"),
        ({}, "fill its 160 MiB and crash it, because the cluster has no maxmemory: run `CONFIG"),
        ({"level": 4}, "raise the cluster's level, then run `CONFIG SET maxmemory 22mb`"),
        ({"max_memory": 2**30}, "is 1024mb: run `CONFIG SET maxmemory 22mb`, or give the node"),
    ],
)
def test_a_limit_on_memory_that_does_not_protect_a_node(changes, text):
    fields = {"memory_bytes": 160 * 2**20, "data_bytes": 1000, "level": 7, **changes}
    lines, serves = explanation([*reporting(leader(in_touch(2), in_touch(3), **fields))])
    assert serves
    assert text in lines[-1]


def test_equal_findings_share_a_line_and_the_worst_comes_first():
    full = {"leader": 1, "data_bytes": 95, "max_memory": 100}
    statuses = [leader(in_touch(2), in_touch(3), **full), status(2, **full)]
    lines, serves = explanation(
        [*reporting(*statuses, status(3, snapshot_has_failed=True, **full))]
    )
    assert serves
    assert [(line.split(": ")[:2], line.rpartition(" ")[2]) for line in lines[1:]] == [
        (["critical", "node 3"], "[snapshot-failed]"),
        (["warning", "nodes 1, 2, 3"], "[near-maxmemory]"),
    ]


def test_a_cluster_does_not_serve_if_none_of_its_nodes_does():
    hanging, tracker = leader(disk=DiskStatus(log_wait_ms=9000)), FindingTracker()
    tracker.update(hanging, 0)
    findings = tracker.update(hanging, 1_000_000)
    lines, serves = explanation([msgspec.structs.replace(hanging, findings=findings)])
    assert not serves
    assert lines[1].endswith("[disk-hangs]")


def test_followers_do_not_repeat_what_the_leader_says_of_a_member():
    statuses = [leader(in_touch(2), silent(3, silent_ms=9000)), status(2, leader=1, links=CUT)]
    lines, _ = explanation(statuses)
    assert [line.split()[-1] for line in lines[1:]] == ["[follower-silent]", "[no-spare-voter]"]


def test_a_node_that_sheds_its_clients_is_named_before_it_has_a_finding():
    replaying = status(2, leader=1, obstacle="unconfirmed", is_replaying=True, findings=())
    assert explanation([leader(in_touch(2), in_touch(3)), replaying]) == (
        ["node 1 leads term 5", "node 2 sends its clients away until it has caught up"],
        True,
    )


def test_voters_that_hang_are_named_when_there_is_no_leader():
    """Their connections stay open, so the only advice was to try again in a second."""
    errors = {
        "127.0.0.1:7001": NoStatus("127.0.0.1:7001 did not answer within 2 s", is_silent=True)
    }
    lines, serves = explanation([status(2, links=(*LINK_TO_1, *CUT))], errors)
    assert not serves
    (line,) = (line for line in lines if "hangs" in line)
    assert line.startswith("node 1 is connected to other nodes, but does not answer this machine")


def test_a_refused_connection_is_no_sign_of_a_disk_that_hangs():
    for cause, hangs in (("Connection refused", False), ("timed out", True)):
        lines, _ = explanation([], {"a:1": NoStatus.from_relay(f"a:1 did not answer: {cause}")})
        assert ("a disk that hangs" in lines[-1]) is hangs
