"""Each command and subcommand of Redis 7.4 is either in Quorate or in differences.md."""

import re
from contextlib import closing
from pathlib import Path

import pytest
from tests.kv.redis_server import needs_redis, running_redis
from tests.node.commands.both import as_dict
from tests.node.memory_cluster import Cluster

from quorate.node.features.logins.permissions import MISSING_COMMANDS, MISSING_SUBCOMMANDS
from quorate.node.parts import COMMANDS
from quorate.wire.announcement import LEVELS, Levels

PAGE = Path(__file__).parents[2] / "docs/reference/differences.md"
PRESENT = {name for each in COMMANDS.values() for name in (each.name, *each.subcommand_rules())}


def listed_as_missing():
    """Returns the names in the first column of the table, as in `save` and `client|pause`."""
    table = PAGE.read_text().split("\n## Missing commands\n")[1].split("\n## ")[0]
    rows = re.findall(r"^\| (`[^|]+) \|", table, re.MULTILINE)
    return [name.lower().replace(" ", "|") for name in re.findall(r"`([^`]+)`", " ".join(rows))]


def is_in_7_4(docs):
    return [int(number) for number in docs[b"since"].split(b".")] < [7, 5]


@pytest.fixture(scope="module")
def of_redis():
    """The names of the commands and subcommands of Redis 7.4, from a server that may be newer."""
    with running_redis() as connect, closing(connect()) as redis:
        commands = as_dict(redis.execute("COMMAND", "DOCS"))
    for docs in [*commands.values()]:
        commands |= as_dict(as_dict(docs).get(b"subcommands", []))
    return {name.decode() for name, docs in commands.items() if is_in_7_4(as_dict(docs))}


def test_missing_commands_are_missing():
    assert sorted(listed_as_missing()) == sorted(MISSING_COMMANDS | MISSING_SUBCOMMANDS)
    assert not PRESENT.intersection(listed_as_missing())


@needs_redis()
def test_all_missing_commands_are_listed(of_redis):
    """A missing command stands for its subcommands."""
    missing = {name for name in of_redis - PRESENT if name.rpartition("|")[0] in {"", *PRESENT}}
    assert set(listed_as_missing()) == missing


@pytest.mark.long
@needs_redis()
@pytest.mark.parametrize("level", [4, LEVELS.highest])
def test_rules_may_name_all_that_redis_has(of_redis, level):
    """So users can be copied from a Redis, also before the cluster has the commands."""
    cluster = Cluster(1, levels=LEVELS if level == LEVELS.highest else Levels(1, level))
    client = cluster.run_until_led().connect()
    for sign in "+-":
        client.send("ACL", "SETUSER", "app", "reset", *(sign + name for name in sorted(of_redis)))
        cluster.settle()
        assert client.take_replies() == [b"OK"]
