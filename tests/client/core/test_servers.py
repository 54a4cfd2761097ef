"""How a Clerk learns which nodes there are, and in which order it tries them."""

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.client.core.scripted_clerk import ScriptedClerk

from quorate.client.core.clerk.operations import get
from quorate.client.core.engine.server_choice import Purpose, ServerChoice
from quorate.client.core.settings import ClerkSettings
from quorate.protocol.replies import ErrorReply

LEARNING = ClerkSettings()
QUERIES = ["> QUORATE.SERVERS", "> QUORATE.LEADER"]


def new_clerk(*servers):
    return ScriptedClerk(servers=servers, settings=LEARNING)


def server_list(as_of, *servers):
    return [as_of, *(server.encode() for server in servers)]


def clerk_with_list(*seeds, as_of, servers):
    """Returns a Clerk that has connected to its first seed and received this list from it."""
    clerk = new_clerk(*seeds)
    assert clerk.call(get("k")) == [f"connect {seeds[0]}"]
    assert clerk.connected() == QUERIES
    assert clerk.reply(server_list(as_of, *servers)) == []
    assert clerk.reply(seeds[0].encode()) == ["> GET k"]
    assert clerk.reply(None) == ["1 = b''"]
    return clerk


def next_servers(clerk, count):
    """Returns the servers that the Clerk tries next, while each connection is lost."""
    lines = []
    for _ in range(count):
        clerk.lost()
        lines += [line.removeprefix("connect ") for line in clerk.wait()]
    return lines


# --------------------------------------------------------------------- when it asks for the list


def test_removed_server_is_left():
    clerk = clerk_with_list("a:1", as_of=5, servers=("a:1",))
    clerk.call(get("k"))
    clerk.lost()
    assert clerk.wait() == ["connect a:1"]
    assert clerk.connected() == QUERIES
    assert "> GET k" not in clerk.reply(server_list(6, "b:1", "c:1"), None)


def test_first_server_gives_the_list():
    clerk = clerk_with_list("a:1", as_of=5, servers=("a:1", "b:1", "c:1"))
    clerk.call(get("k"))
    assert next_servers(clerk, 3) == ["b:1", "c:1", "a:1"]


def test_list_of_server_that_is_left():
    clerk = new_clerk("a:1")
    clerk.call(get("k"))
    clerk.connected()
    assert clerk.reply(server_list(5, "b:1", "c:1")) == []
    assert clerk.reply(b"c:1") == ["connect c:1"]
    assert clerk.lost("c:1") == ["disconnect", "> GET k"]
    assert next_servers(clerk, 1) == ["b:1"]


def test_leader_gives_the_list():
    clerk = new_clerk("a:1")
    clerk.call(get("k"))
    clerk.connected()
    assert clerk.reply(ErrorReply("ERR", "unknown command"), b"b:1") == ["connect b:1"]
    assert clerk.wait() == ["> GET k"]
    clerk.reply(b"v")
    assert clerk.connected("b:1") == QUERIES
    assert clerk.reply(server_list(3, "b:1", "d:1"), b"b:1") == ["disconnect"]
    clerk.call(get("m"))
    assert next_servers(clerk, 1) == ["d:1"]


def test_list_is_refreshed():
    clerk = clerk_with_list("a:1", as_of=5, servers=("a:1",))
    assert clerk.call(get("k")) == ["> GET k"]
    clerk.reply(b"v")
    clerk.wait(6)
    assert clerk.call(get("k")) == ["> GET k", *QUERIES]
    clerk.reply(b"v", server_list(6, "a:1", "b:1"), b"a:1")
    assert clerk.call(get("k")) == ["> GET k"]
    assert next_servers(clerk, 1) == ["b:1"]


def test_next_server_is_asked_too():
    clerk = clerk_with_list("a:1", as_of=5, servers=("a:1", "b:1"))
    clerk.call(get("k"))
    assert clerk.refuse("UNAVAILABLE no leader") == ["disconnect"]
    assert clerk.wait() == ["connect b:1"]
    assert clerk.connected() == QUERIES


def test_greeting_times_out():
    clerk = new_clerk("a:1")
    clerk.call(get("k"))
    clerk.connected()
    clerk.reply(server_list(5, "a:1"))
    assert clerk.wait() == ["disconnect"]
    assert clerk.now == LEARNING.connect_timeout_us


# --------------------------------------------------------------------- how it uses the list


@pytest.mark.parametrize(
    "answer",
    [
        ErrorReply("ERR", "unknown command"),
        None,
        b"",
        7,
        [],
        [3],
        [b"b:1"],
        [3, 4, [b"b:1"], b"nonsense", b"\xff", b"b:0"],
    ],
)
def test_useless_answer_changes_nothing(answer):
    clerk = new_clerk("a:1", "c:1")
    clerk.call(get("k"))
    clerk.connected()
    assert clerk.reply(answer, b"a:1") == ["> GET k"]
    assert next_servers(clerk, 3) == ["c:1", "a:1", "c:1"]


def test_older_list_is_ignored():
    """It is from a node that lags behind, or was removed without learning of it."""
    clerk = clerk_with_list("a:1", as_of=9, servers=("a:1", "b:1", "c:1"))
    clerk.call(get("k"))
    clerk.refuse("UNAVAILABLE no leader")
    assert clerk.wait() == ["connect b:1"]
    clerk.connected()
    assert clerk.reply(server_list(4, "a:1", "old:1"), b"b:1") == ["> GET k"]
    assert next_servers(clerk, 2) == ["c:1", "a:1"]


def test_removed_server_answers_old_calls():
    clerk = clerk_with_list("a:1", as_of=5, servers=("a:1", "b:1"))
    clerk.wait(6)
    assert clerk.call(get("k")) == ["> GET k", *QUERIES]
    assert clerk.call(get("l")) == ["> GET l"]
    assert clerk.reply(b"v", server_list(6, "b:1", "c:1")) == ["connect b:1", "2 = b'v'"]
    assert clerk.call(get("m")) == []  # until the new server has answered
    assert clerk.reply(b"a:1", b"w", connection="a:1") == ["disconnect", "3 = b'w'"]
    assert next_servers(clerk, 2) == ["c:1", "a:1"], "a removed seed is still a last resort"


def test_server_with_alias_is_kept():
    clerk = clerk_with_list("alias:1", as_of=5, servers=("a:1", "b:1"))
    assert clerk.call(get("k")) == ["> GET k"]


# --------------------------------------------------------------------- the last resort


def test_seeds_are_last_resort():
    clerk = clerk_with_list("seed:1", "seed:2", as_of=5, servers=("a:1", "b:1"))
    clerk.call(get("k"))
    assert next_servers(clerk, 4) == ["a:1", "b:1", "seed:2", "seed:1"]


def test_seeds_follow_a_useless_round():
    """Servers that were removed without learning of it still answer, but never serve.

    Found by a simulation with membership changes: all servers on the list were of this
    kind. Since they could be reached, two Clerks went round them for ever.
    """
    clerk = clerk_with_list("seed:1", as_of=5, servers=("a:1", "b:1"))
    clerk.call(get("k"))
    assert next_servers(clerk, 1) == ["a:1"]
    clerk.connected()
    clerk.reply(server_list(5, "a:1", "b:1"), None)
    assert clerk.refuse("UNAVAILABLE no leader") == ["disconnect"]
    assert clerk.wait() == ["connect b:1"]
    assert next_servers(clerk, 3) == ["seed:1", "a:1", "b:1"]


def test_unreachable_servers_come_last():
    """Such as containers on a private network, which the client knows by other addresses."""
    clerk = clerk_with_list("seed:1", "seed:2", as_of=5, servers=("a:1", "b:1"))
    clerk.call(get("k"))
    assert next_servers(clerk, 3) == ["a:1", "b:1", "seed:2"]
    clerk.connected()
    assert clerk.reply(server_list(6, "a:1", "b:1"), None) == ["> GET k"]
    assert clerk.reply(b"v") == ["2 = b'v'"]
    clerk.call(get("k"))
    assert clerk.refuse("UNAVAILABLE no leader") == ["disconnect"]
    assert clerk.wait() == ["connect seed:1"]


def test_older_list_of_survivors():
    """The newer list is of a lost cluster, whose replacement was made from a survivor behind it."""
    clerk = clerk_with_list("a:1", as_of=9, servers=("b:1", "c:1"))
    clerk.call(get("k"))
    assert next_servers(clerk, 3) == ["b:1", "c:1", "a:1"]
    clerk.connected()
    assert clerk.reply(server_list(4, "a:1", "new:1"), b"a:1") == ["> GET k"]
    assert next_servers(clerk, 2) == ["new:1", "a:1"]


# --------------------------------------------------------------------- every round


@pytest.mark.long
@given(data=st.data())
def test_every_server_has_a_turn(data):
    """Whatever the Clerk has learned and tried before, it skips no server for ever."""
    addresses = [f"{letter}:1" for letter in "abcdef"]
    some = st.lists(st.sampled_from(addresses), min_size=1, max_size=4, unique=True).map(tuple)
    seeds = data.draw(some)
    choice = ServerChoice(seeds, random.Random(0), LEARNING)
    learned, as_of = seeds, 0
    for _ in range(data.draw(st.integers(0, 15))):
        server, _ = choice.take_next() or ("", Purpose.ROUND_ROBIN)
        what = data.draw(st.sampled_from(["down", "up", "served", "told"]))
        if what == "down":
            choice.mark_unreachable(server)
            continue
        choice.mark_reachable(server)
        if what == "served":
            choice.request_succeeded()
        if what == "told":
            learned, as_of = data.draw(some), as_of + 1
            choice.learn_servers(learned, as_of=as_of, at=server)
    reachable = data.draw(st.sets(st.sampled_from(addresses)))
    taken = []
    for _ in range(40):
        server, purpose = choice.take_next() or ("", Purpose.ROUND_ROBIN)
        assert purpose is Purpose.ROUND_ROBIN
        taken.append(server)
        if server in reachable:
            choice.mark_reachable(server)  # and yet it never serves
        else:
            choice.mark_unreachable(server)
    wanted = {*learned, *seeds}
    longest = 2 * len(wanted) - 1  # from the first of one round to the last of the next
    for begin in range(20, 40 - longest):
        assert set(taken[begin : begin + longest]) == wanted
