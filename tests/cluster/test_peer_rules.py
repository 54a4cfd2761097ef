"""Which hellos are refused, and with which reason."""

import re
from typing import Any

import msgspec
import pytest
from tests.support.configurations import configuration_of
from tests.wire.helpers import HELLO_OF_THE_FIRST_RELEASE, hello_of

from quorate.cluster.peer_rules import is_outdated, member_since, refuse_reason
from quorate.raft.configuration import Configuration, Member, Membership, NodeId
from quorate.raft.ready import Acknowledged
from quorate.wire.announcement import OLDEST_PEER_RELEASE, RELEASE_PREFIX, Levels
from quorate.wire.peer_hello import Hello, decode_hello, encode_hello

ME = hello_of(1, None)  # was connected to
THEM = hello_of(2, 1)


THREE_MEMBERS = configuration_of([1, 2, 3])
MEMBERS = Membership(THREE_MEMBERS, 5, THREE_MEMBERS, 5)
NEVER_MET: dict[str, Any] = {
    "membership": MEMBERS,
    "remembered_data_id": None,
    "previous": None,
    "is_second": False,
}
MET: dict[str, Any] = {**NEVER_MET, "remembered_data_id": "disk-of-2"}


def test_a_member_is_not_refused() -> None:
    assert refuse_reason(ME, THEM, **MET) is None
    assert refuse_reason(THEM, ME, **NEVER_MET) is None


def test_a_member_that_was_never_met_is_not_refused() -> None:
    assert refuse_reason(ME, THEM, **NEVER_MET) is None


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({"version": 3}, "node 2 speaks version 3 .* and node 1 version 2: run the same release"),
        ({"cluster_id": "red"}, "node 2 belongs to cluster 'red' and node 1 to cluster 'blue'"),
        ({"sender": 1}, "say that they are node 1: give each server an id of its own"),
        ({"to": 3}, "node 2 means to reach node 3, but reached node 1: check"),
        (
            {"data_id": "new"},
            "node 2 has lost its data: .*'new'.*'disk-of-2'.*member rejoin",
        ),
    ],
    ids=["version", "cluster", "my own id", "another addressee", "wiped"],
)
def test_who_does_not_fit_is_refused_with_what_to_do(
    change: dict[str, object], reason: str
) -> None:
    theirs = msgspec.structs.replace(THEM, **change)
    text = refuse_reason(ME, theirs, **MET)
    assert text is not None
    assert re.search(reason, text)


# --------------------------------------------------------------------- releases


def running(release: str, hello: Hello) -> Hello:
    return msgspec.structs.replace(hello, features=(*hello.features, RELEASE_PREFIX + release))


@pytest.mark.parametrize(
    "release",
    ["0.4.0", "0.7.0", "0.7.12", *(OLDEST_PEER_RELEASE + end for end in (".dev0", "a1", "rc1"))],
)
def test_a_release_before_the_previous_one_is_rejected_with_the_way_forward(release: str) -> None:
    assert refuse_reason(running("9.0.0", ME), running(release, THEM), **MET) == (
        f"node 2 runs release {release}, which is too old for release 9.0.0: upgrade node by node "
        f"to {OLDEST_PEER_RELEASE} first, or stop all nodes, upgrade them and start them again. "
        "Both ways keep all data"
    )


def test_a_node_that_announces_no_release_is_too_old_whatever_else_differs() -> None:
    mine = msgspec.structs.replace(ME, levels=Levels(7, 10), is_embedded=True)
    reason = refuse_reason(running("9.0.0", mine), decode_hello(HELLO_OF_THE_FIRST_RELEASE), **MET)
    assert f"node 2 runs a release before {OLDEST_PEER_RELEASE}, which is too old" in str(reason)


@pytest.mark.parametrize(
    "release",
    [
        *(OLDEST_PEER_RELEASE + end for end in ("", "+vendor.1", "+acme.devops", ".post1.dev3")),
        "0.100.0.dev0",
        "1.0.0rc1",
        "10.0.0",
    ],
)
def test_the_previous_release_and_later_ones_are_accepted(release: str) -> None:
    assert refuse_reason(running("9.0.0", ME), running(release, THEM), **MET) is None


def test_source_trees_that_report_the_same_old_version_accept_each_other() -> None:
    assert refuse_reason(running("0.6.0", ME), running("0.6.0", THEM), **MET) is None


def test_features_that_are_not_known_here_do_no_harm() -> None:
    theirs = msgspec.structs.replace(THEM, levels=Levels(1, 9), features=("from the future",))
    assert refuse_reason(ME, theirs, **MET) is None


def test_servers_without_a_common_level_refuse_each_other_and_say_which_is_needed() -> None:
    theirs = msgspec.structs.replace(THEM, levels=Levels(3, 4))
    reason = (
        "node 1 knows level 1 and node 2 levels 3 to 4, so they cannot keep equal data: install a "
        "release of quorate on node 1 that knows level 3"
    )
    assert refuse_reason(ME, theirs, **MET) == reason
    assert refuse_reason(theirs, ME, **NEVER_MET) == reason


@pytest.mark.parametrize(
    ("levels", "rules"),
    [
        (Levels(1, 7, draft=2), "draft 2 of level 7"),
        (Levels(1, 7), "the released level 7"),
        (Levels(1, 8, draft=1), "the released level 7"),
    ],
)
def test_another_draft_is_refused_only_when_its_level_is_in_force(
    levels: Levels, rules: str
) -> None:
    theirs = msgspec.structs.replace(THEM, levels=levels)
    at_level_6 = msgspec.structs.replace(ME, levels=Levels(6, 7, draft=1))
    assert refuse_reason(at_level_6, theirs, **MET) is None
    at_level_7 = msgspec.structs.replace(ME, levels=Levels(7, 7, draft=1))
    reason = refuse_reason(at_level_7, theirs, **MET)
    assert f"node 2 knows {rules} and node 1 runs draft 1 of level 7, so they" in str(reason)
    assert refuse_reason(theirs, at_level_7, **NEVER_MET) == reason


def test_the_same_draft_is_accepted() -> None:
    mine = msgspec.structs.replace(ME, levels=Levels(7, 7, draft=1))
    theirs = msgspec.structs.replace(THEM, levels=Levels(1, 7, draft=1))
    assert decode_hello(encode_hello(mine)) == mine
    assert refuse_reason(mine, theirs, **MET) is None


# --------------------------------------------------------------------- data directories


def membership(*voters: Member, removed: tuple[str, ...] = ()) -> Membership:
    configuration = msgspec.structs.replace(configuration_of([]), voters=voters, removed=removed)
    return Membership(configuration, 5, configuration, 5)


def with_uncommitted(known: Membership, configuration: Configuration) -> Membership:
    return msgspec.structs.replace(known, configuration=configuration, index=9)


TWO = Member(NodeId(2), data_id="disk-of-2")
THREE = Member(NodeId(3), data_id="disk-of-3")


def test_the_members_list_goes_before_what_is_remembered() -> None:
    # Node 2 lost its data and joined again. Others may remember only its former data.
    how = {**NEVER_MET, "membership": membership(TWO), "remembered_data_id": "the former disk"}
    assert refuse_reason(ME, THEM, **how) is None
    former = msgspec.structs.replace(THEM, data_id="the former disk")
    assert "has lost its data" in str(refuse_reason(ME, former, **how))


def test_a_stranger_is_talked_to_for_it_may_have_joined_since() -> None:
    assert refuse_reason(ME, hello_of(9, 1), **{**MET, "membership": membership(TWO)}) is None


def test_who_joins_under_the_id_of_one_that_the_cluster_was_started_with_is_refused() -> None:
    """This server has never met it, but others have. It may have voted before it lost its data."""
    theirs = msgspec.structs.replace(THEM, has_joined=True)
    for how in (NEVER_MET, MET):
        text = refuse_reason(ME, theirs, **how)
        assert text is not None
        assert "node 2 has lost its data" in text
    how = {**NEVER_MET, "membership": membership(Member(NodeId(2), data_id="disk-of-2"))}
    assert refuse_reason(ME, theirs, **how) is None
    assert refuse_reason(ME, msgspec.structs.replace(theirs, sender=NodeId(9)), **NEVER_MET) is None


def test_who_was_removed_is_told_so() -> None:
    how = {**NEVER_MET, "membership": membership(removed=("disk-of-2",))}
    text = refuse_reason(ME, THEM, **how)
    assert text is not None
    assert "node 2 was removed from the cluster: stop it" in text
    # Until the removal is committed, the removed node may be needed to commit it.
    how["membership"] = with_uncommitted(
        membership(TWO), membership(removed=("disk-of-2",)).configuration
    )
    assert refuse_reason(ME, THEM, **how) is None


def test_who_was_removed_is_told_so_while_another_change_is_under_way() -> None:
    removed = membership(removed=("disk-of-2",))
    known = with_uncommitted(removed, removed.configuration.with_learner(THREE, promote=True))
    text = refuse_reason(ME, THEM, **{**NEVER_MET, "membership": known})
    assert text is not None
    assert "was removed" in text


def test_who_knows_a_later_configuration_with_its_data_is_believed() -> None:
    # This server was cut off, and knows node 2 only with its former data. Node 2 has rejoined
    # since, and may now be the leader.
    how = {**NEVER_MET, "membership": membership(Member(NodeId(2), data_id="the former disk"))}
    assert refuse_reason(ME, THEM, **how) is not None
    for index, is_accepted in ((5, False), (6, True)):
        theirs = msgspec.structs.replace(THEM, member_since=index)
        assert (refuse_reason(ME, theirs, **how) is None) is is_accepted


def test_a_leader_of_old_with_a_change_that_nobody_else_has_believes_the_others() -> None:
    """Its change has a greater index than theirs, but will never be committed.

    It was cut off while others rejoined with new data, at lower indices than its own last entry. If
    it refused them, it could never return to the cluster.
    """
    former = membership(Member(NodeId(2), data_id="the former disk"))
    known = with_uncommitted(former, former.configuration.with_learner(THREE, promote=True))
    theirs = msgspec.structs.replace(THEM, member_since=6)
    assert refuse_reason(ME, theirs, **{**NEVER_MET, "membership": known}) is None


def test_a_change_under_way_does_not_keep_a_node_from_saying_since_when_it_is_a_member() -> None:
    """Otherwise a leader could need a node for its change that knows only its former data."""
    known = membership(TWO, THREE)
    assert member_since("disk-of-2", NodeId(2), known) == 5
    assert member_since("the former disk", NodeId(2), known) == 0
    assert member_since("disk-of-4", NodeId(4), known) == 0
    under_way = with_uncommitted(known, known.configuration.without(NodeId(2)))
    assert member_since("disk-of-2", NodeId(2), under_way) == 5
    nothing = msgspec.structs.replace(known, committed=None, committed_index=0)
    assert member_since("disk-of-2", NodeId(2), nothing) == 0


@pytest.mark.parametrize(
    ("boot", "life", "is_second", "verdict"),
    [
        (7, "a", False, "fine"),
        (7, "a", True, "fine"),
        (7, "b", False, "refused"),
        (8, "b", False, "fine"),
        (8, "b", True, "refused"),
        (6, "b", False, "refused"),
    ],
)
def test_of_two_processes_on_copies_of_a_directory_one_is_refused(
    boot: int, life: str, *, is_second: bool, verdict: str
) -> None:
    previous = msgspec.structs.replace(THEM, life="a")
    theirs = msgspec.structs.replace(THEM, boot=boot, life=life)
    how = {**MET, "previous": previous, "is_second": is_second}
    text = refuse_reason(ME, theirs, **how)
    assert (text is not None) == (verdict == "refused")
    assert text is None or "stop the one that is refused" in text


@pytest.mark.parametrize(
    ("boot", "first_term", "first_index", "is_late"),
    [
        (7, 4, 9, True),  # a backup, since the last start
        (8, 4, 9, False),
        (8, 5, 1, False),  # another leader may have replaced the acknowledged entries
        (8, 4, 8, True),  # a copy made while the node was running
        (8, 3, 20, True),
    ],
)
def test_a_directory_that_lacks_what_its_node_has_acknowledged_is_known(
    *, boot: int, first_term: int, first_index: int, is_late: bool
) -> None:
    previous = msgspec.structs.replace(THEM, life="a")
    theirs = msgspec.structs.replace(
        THEM, boot=boot, life="b", first_term=first_term, first_index=first_index
    )
    acknowledged = Acknowledged(term=4, index=9)
    assert is_outdated(theirs, previous, acknowledged) is is_late
    text = refuse_reason(ME, theirs, **{**MET, "previous": previous}, acknowledged=acknowledged)
    assert (text is not None) is is_late
    assert text is None or "`quorate member rejoin` it" in text
    # The process that has acknowledged it calls again, and one of another node's directory.
    assert not is_outdated(msgspec.structs.replace(theirs, life="a"), previous, acknowledged)
    assert not is_outdated(theirs, msgspec.structs.replace(previous, data_id="b"), acknowledged)
    assert not is_outdated(theirs, None, None)


def test_who_takes_over_a_number_while_the_former_one_runs_is_no_copy_of_it() -> None:
    previous = msgspec.structs.replace(THEM, life="a", data_id="the former disk")
    how = {**MET, "previous": previous, "is_second": True}
    assert refuse_reason(ME, msgspec.structs.replace(THEM, life="b"), **how) is None


def test_who_answers_in_place_of_another_is_refused() -> None:
    mine = hello_of(1, 3)
    text = refuse_reason(mine, hello_of(2, None), **NEVER_MET)
    assert text == (
        "node 1 means to reach node 3, but reached node 2: check the members' peer addresses"
    )


def test_an_embedded_node_and_a_server_refuse_each_other() -> None:
    embedded = msgspec.structs.replace(THEM, is_embedded=True)
    assert "node 1 is a key/value server" in (refuse_reason(ME, embedded, **MET) or "")
    assert "node 1 is a key/value server" in (refuse_reason(embedded, ME, **NEVER_MET) or "")
