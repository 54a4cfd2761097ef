"""`PUBLISH`, `PUBSUB` and the table of subscribers, in the state machine."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.kv.server import Server

from quorate.kv.acl.user_changes import SetUser
from quorate.kv.data.events.records import MessagesMarked, Published, SubscribersCounted
from quorate.kv.data.events.subscribers import KEPT_MESSAGE_BYTES
from quorate.kv.formats.section import KeyspaceHash
from quorate.kv.formats.subscriptions import CountSubscribers, DropSubscribers
from quorate.kv.glob import glob_matches
from quorate.protocol.replies import OK, ErrorReply

PUBLISHING = "return redis.call('publish', ARGV[1], 'm')"


@pytest.fixture
def server():
    server = Server()
    server.machine.listen()
    return server


def count(server, node, counts, *, replaces=False):
    assert server.apply(CountSubscribers(node, b"token", replaces, counts)) == OK


def taken(server, kind):
    return [event for event in server.machine.take_events() if isinstance(event, kind)]


def contents(server):
    hashed = KeyspaceHash()
    for section in server.machine.snapshot():
        list(hashed.add(section))
    return hashed.digest()


def test_subscribers_of_all_nodes_are_counted(server):
    count(server, 1, {b"cnews": 2, b"pn*": 1, b"snews": 7})
    count(server, 2, {b"cnews": 3, b"cart": 1, b"pn*": 1, b"p*s": 4, b"px*": 1})
    assert server.write("PUBLISH", "news", "hello") == 11
    assert server.write("SPUBLISH", "news", "sharded") == 7
    assert server.write("PUBLISH", "other", "unheard") == 0
    assert [(each.channel, each.message, each.topics) for each in taken(server, Published)] == [
        (b"news", b"hello", [b"cnews", b"p*s", b"pn*"]),
        (b"news", b"sharded", [b"snews"]),
        (b"other", b"unheard", []),
    ]
    assert server.read("PUBSUB", "NUMSUB", "news", "none") == [b"news", 5, b"none", 0]
    assert server.read("PUBSUB", "SHARDNUMSUB", "news") == [b"news", 7]
    assert server.read("PUBSUB", "NUMPAT") == 3
    assert server.read("PUBSUB", "CHANNELS") == [b"art", b"news"]
    assert server.read("PUBSUB", "SHARDCHANNELS", "n?w*") == [b"news"]


NAMES = st.text("ab*?[]\\", max_size=4).map(str.encode)


@pytest.mark.long
@given(st.sets(NAMES, max_size=8), st.sets(NAMES, max_size=8), NAMES.filter(len))
def test_index_of_patterns_finds_what_trying_each_finds(added, removed, channel):
    server = Server()
    count(server, 1, {b"p" + pattern: 1 for pattern in sorted(added | removed)})
    count(server, 1, {b"p" + pattern: 0 for pattern in sorted(removed)})
    matching = sum(glob_matches(pattern, channel) for pattern in added - removed)
    assert server.write("PUBLISH", channel, "m") == matching


def test_only_patterns_that_may_match_cost_work(server):
    server.configure("max-work-ms", 10)
    count(server, 1, {b"puser:%05d:*" % number: 1 for number in range(5_000)})
    assert server.write("PUBLISH", "user:00007:mail", "m") == 1
    count(server, 1, {b"p*" + b"a" * 500 + b"b": 1})
    assert "work exceeds maximum" in server.write("PUBLISH", "a" * 500, "m").text


def test_late_drop_spares_later_rows(server):
    count(server, 1, {b"ca": 1, b"cb": 1})
    (first,) = taken(server, SubscribersCounted)
    count(server, 1, {b"cb": 2}, replaces=True)
    (second,) = taken(server, SubscribersCounted)
    assert second.has_dropped
    server.apply(DropSubscribers(1, first.since))
    assert server.read("PUBSUB", "NUMSUB", "a", "b") == [b"a", 0, b"b", 2]
    assert not taken(server, SubscribersCounted)
    server.apply(DropSubscribers(1, second.since))
    assert taken(server, SubscribersCounted) == [SubscribersCounted(1, 0, has_dropped=True)]
    assert server.machine.figures(is_entry_open=False).data_bytes == 0


@pytest.mark.parametrize(("level", "fitting"), [(7, 20), (8, 26)])
def test_full_table_refuses_growth_and_accepts_removals(server, level, fitting):
    server.level = level
    server.configure("maxmemory", "16mb")
    topics = [b"c%d" % number + bytes(100_000) for number in range(50)]
    count(server, 1, dict.fromkeys(topics, 1))
    assert taken(server, SubscribersCounted)[0].refused == set(topics[fitting:])
    count(server, 1, {topics[0]: 0, topics[fitting]: 1})
    assert not taken(server, SubscribersCounted)[0].refused


def test_snapshot_has_the_table_as_of_its_beginning(server):
    count(server, 2, {b"c%d" % number: 1 for number in range(400)} | {b"p1*": 2})
    count(server, 1, {b"c7": 3})
    before = server.machine.digest(), contents(server)
    sections = server.machine.snapshot()
    count(server, 2, {b"c7": 0, b"cnew": 1})
    restored = server.restored(list(sections))
    assert (restored.machine.digest(), contents(restored)) == before
    assert server.machine.digest() != before[0]
    assert contents(server) != before[1]
    count(restored, 2, {b"c7": 0, b"cnew": 1})
    assert restored.machine.digest() == server.machine.digest()
    assert restored.write("PUBLISH", "17", "m") == 3


def test_messages_become_events_only_for_a_while_after_the_last_subscriber(server):
    def publish(times):
        for _ in range(times):
            assert server.write("PUBLISH", "a", bytes(KEPT_MESSAGE_BYTES // 32)) == 0
        return taken(server, Published)

    assert not publish(1)
    count(server, 1, {b"ca": 1})
    count(server, 1, {b"ca": 0})
    kept = publish(33)
    assert len(kept) == 32
    count(server, 1, {b"ca": 1})
    [mark] = taken(server, MessagesMarked)
    assert kept[-1].position < mark.last_omitted < mark.position


def test_messages_are_undone_with_their_script(server):
    count(server, 1, {b"ca": 1})
    server.configure("max-work-ms", 10)
    assert server.transact(("PUBLISH", "a", "1"), ("EVAL", PUBLISHING, 0, "a")) == [1, 1]
    assert len(taken(server, Published)) == 2
    endless = "redis.call('publish', 'a', 'm') while true do end"
    assert server.transact(("PUBLISH", "a", "1"), ("EVAL", endless, 0)).code == "EXECABORT"
    assert not taken(server, Published)


@pytest.mark.parametrize("listens", [True, False])
def test_messages_of_a_script_are_limited_whether_the_node_listens_or_not(listens):
    server = Server()
    if listens:
        server.machine.listen()
    count(server, 1, {b"ca": 1})
    server.configure("maxmemory", "1mb")
    flood = "for _ = 1, 20 do redis.call('publish', 'a', ARGV[1]) end"
    reply = server.write("EVAL", flood, 0, bytes(1_000_000))
    assert reply.text.startswith("the script was undone: published messages exceed maximum")
    assert not taken(server, Published)


def test_entry_checks_channels_also_of_a_user_with_all_commands_and_keys(server):
    server.apply(SetUser("", b"default", [b"resetchannels", b"&open:*"]))
    denied = ErrorReply("NOPERM", "No permissions to access a channel")
    assert server.write("PUBLISH", "open:1", "m") == 0
    assert server.write("PUBLISH", "secret", "m") == denied
    assert server.transact(("SET", "k", "v"), ("SPUBLISH", "secret", "m")) == denied
    assert denied.text in server.write("EVAL", PUBLISHING, 0, "secret").text
    asking = "return redis.acl_check_cmd('publish', 'secret', 'm')"
    assert server.write("EVAL", asking, 0) is None


def test_level_6_knows_none_of_it():
    server = Server(6)
    assert server.write("PUBLISH", "a", "m").text == "malformed command"
    assert server.apply(DropSubscribers(1, 1)).text == "malformed command"
    for name in ("publish", "subscribe"):
        reply = server.write("EVAL", f"return redis.call('{name}', 'a', 'm')", 0)
        assert "Unknown Redis command" in reply.text
    assert "not allowed" in Server().write("EVAL", "return redis.call('subscribe', 'a')", 0).text


def test_topic_of_an_unknown_kind_is_malformed(server):
    reply = server.apply((40, 1, b"", False, {b"xa": 1}))
    assert reply.text == "malformed command"
