"""What a node says about its commands, its clients and itself is what a real Redis says."""

import re
from contextlib import closing

import pytest
from tests.kv.redis_server import needs_redis, running_redis
from tests.node.commands.both import Both, as_dict, calls_of
from tests.node.memory_cluster import Cluster

from quorate.node.parts import COMMANDS

pytestmark = [needs_redis(7, 2), pytest.mark.long]


@pytest.fixture(scope="module")
def both():
    cluster = Cluster(1)
    cluster.run_until_led()
    with running_redis() as connect, closing(Both(cluster, connect)) as both:
        yield both


@pytest.fixture(scope="module")
def shared(both):
    """The commands and subcommands that both have."""
    ours, theirs = both.each("COMMAND", "LIST")
    assert len(ours) == len(set(ours)) > len(COMMANDS)
    return sorted(name.decode() for name in set(ours) & set(theirs))


def rights(reply):
    """Returns the keys of `GETKEYSANDFLAGS`, each with whether it is read and is written."""
    if isinstance(reply, str):
        return reply
    writes = {b"update", b"insert", b"delete"}
    return sorted((key, b"access" in flags, bool(writes & {*flags})) for key, flags in reply)


def test_keys_of_each_call(both, shared):
    containers = {name.partition("|")[0] for name in shared if "|" in name}
    calls = [
        call
        for name in shared
        if name not in containers
        for call in calls_of(both.redis, name)
        if call != ["pfmerge", "key-0"]  # Redis misses that key
        if "STREAMS" not in call or (len(call) - call.index("STREAMS")) % 2  # an id for each key
    ]
    assert len(calls) > 500
    replies = {(*call,): both.each("COMMAND", "GETKEYSANDFLAGS", *call) for call in calls}
    assert not {call: pair for call, pair in replies.items() if rights(pair[0]) != rights(pair[1])}


@pytest.mark.parametrize(
    "line",
    [
        "COMMAND GETKEYS MSET a 1 b 2",
        "COMMAND GETKEYS sort from BY w* STORE to",
        "COMMAND GETKEYS EVAL script 0",
        "COMMAND GETKEYS ZUNION 3 a b",
        "COMMAND GETKEYS GET",
        "COMMAND GETKEYS OBJECT ENCODING",
        "COMMAND GETKEYS OBJECT NOSUCH k",
        "COMMAND GETKEYS NOSUCH k",
        "COMMAND GETKEYS PING",
        "COMMAND GETKEYSANDFLAGS GET a",
        "COMMAND LIST FILTERBY PATTERN ZUNIONS*",
        "COMMAND LIST FILTERBY PATTERN config|g*",
        "COMMAND LIST FILTERBY ACLCAT nosuch",
        "COMMAND LIST FILTERBY MODULE any",
        "COMMAND LIST FILTERBY NOSUCH x",
        "COMMAND LIST FILTERBY PATTERN a b",
        "COMMAND GETKEYS CLUSTER KEYSLOT k",
        "COMMAND INFO get xinfo|stream xinfo|nosuch",
        "CLUSTER SLOTS",
        "CLUSTER HELP",
        "CLUSTER NOSUCH",
        "ASKING",
        "READONLY",
        "READWRITE",
        "WAITAOF 2 0 0",
        "WAITAOF x 0 0",
        "WAITAOF 0 -1 0",
        "WAITAOF 0 0 -1",
    ],
)
def test_reply(both, line):
    both(*line.split())


def routing(description):
    """Returns what a client routes by."""
    name, arity, flags, first, last, step, _, _, specs, _ = description
    specs = [
        (rights([(name, spec[b"flags"])]), spec[b"begin_search"], spec[b"find_keys"])
        for spec in map(as_dict, specs)
    ]
    return arity, {*flags} & {b"movablekeys", b"write", b"readonly"}, (first, last, step), specs


def test_key_positions_and_specifications_of_each_command(both, shared):
    ours, theirs = (
        {each[0].decode(): routing(each) for command in reply for each in (command, *command[9])}
        for reply in both.each("COMMAND")
    )
    arities, flags, positions, specs = (
        {name for name in shared if ours[name][part] != theirs[name][part]} for part in range(4)
    )
    assert not positions
    assert specs == {"lcs"}  # one for each key, where Redis has one for both
    assert arities == {"quit"}
    assert flags == {"eval_ro", "evalsha_ro", "fcall_ro", "memory", "object", "xgroup", "xinfo"}
    assert all((b"movablekeys" in ours[n][1]) == (b"movablekeys" in theirs[n][1]) for n in flags)
    assert ours["msetex"][3][0][2][3] == [b"keynumidx", 0, b"firstkey", 1, b"keystep", 2]


def test_commands_of_a_category(both, shared):
    ours, theirs = both.each("COMMAND", "LIST", "FILTERBY", "ACLCAT", "SCRIPTING")
    containers = {b"function", b"script"}  # Redis gives a category only to their subcommands
    assert {*ours} - containers == {name for name in theirs if name.decode() in shared}


def test_subcommands_with_a_wrong_number_of_arguments(both, shared):
    replies = {}
    for name in [name for name in shared if "|" in name and name != "client|help"]:
        arity = both.redis.execute("COMMAND", "INFO", name)[0][1]
        for length in (abs(arity) - 1, arity + 1):
            if length >= 2:
                replies[name, length] = both.each(*name.split("|"), *["1"] * (length - 2))
    assert not {call: pair for call, pair in replies.items() if pair[0] != pair[1]}


def test_fields_of_a_client(both):
    ours, theirs = (re.findall(rb"(\S+?)=", line) for line in both.each("CLIENT", "INFO"))
    assert [name for name in ours if name in theirs] == theirs


def test_fields_of_info_are_in_the_sections_of_redis(both):
    def sections(text):
        parts = [part.split() for part in text.decode().split("# ")[1:]]
        return {line.partition(":")[0]: title for title, *lines in parts for line in lines}

    ours, theirs = map(sections, both.each("INFO", "default"))
    assert len(ours.keys() & theirs.keys()) > 90
    assert {name: theirs.get(name, title) for name, title in ours.items()} == ours


def test_settings_have_the_names_of_redis(both):
    ours, theirs = map(as_dict, both.each("CONFIG", "GET", "*"))
    own = {b"compare-period-s", b"max-work-ms"}
    assert ours.keys() - theirs.keys() == own | {b"extended-redis-compatibility"}  # as in Valkey
