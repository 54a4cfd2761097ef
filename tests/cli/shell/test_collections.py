"""How the command line shows collections, and the help on their commands."""

import pytest
from tests.support.in_process import quorate
from tests.support.running import error_of

from quorate import Clerk
from quorate.cli.shell.prompt import Help
from quorate.cli.shell.session import ShellConnection
from quorate.client.connection.access import ANONYMOUS

pytestmark = pytest.mark.processes

SHOWN = {
    "HSET h f v": ["(integer) 1"],
    "HGETALL h": ['1) "f" => "v"'],
    "HGETALL missing": ["(empty map)"],
    "hrandfield h -2 withvalues": ['1) "f" => "v"', '2) "f" => "v"'],
    "HSCAN h 0": ['1) "0"', '2) 1) "f" => "v"'],
    "HSCAN h 0 NOVALUES": ['1) "0"', '2) 1) "f"'],
    "SADD s a": ["(integer) 1"],
    "SMEMBERS s": ['1) "a"'],
    "ZADD z 1.5 a inf b": ["(integer) 2"],
    "ZRANGE z 0 -1 WITHSCORES": ['1) "a" => (double) 1.5', '2) "b" => (double) inf'],
    "ZUNION 2 z withscores": ['1) "a"', '2) "b"'],
    "ZSCAN z 0 MATCH a": ['1) "0"', '2) 1) "a" => (double) 1.5'],
    "ZMSCORE z a x": ["1) (double) 1.5", "2) (nil)"],
    "MULTI": ["OK"],
    "ZSCORE z a": ["QUEUED"],
    "ZPOPMIN z": ["QUEUED"],
    "EXEC": ["1) (double) 1.5", '2) 1) "a" => (double) 1.5'],
    "ZMPOP 1 z MAX": ['1) "z"', '2) 1) "b" => (double) inf'],
}


@pytest.mark.parametrize("protocol", [2, 3])
def test_replies_look_alike_in_both_protocols(servers, protocol):
    commands = [f"HELLO {protocol}", f"SELECT {protocol}", *SHOWN]
    lines = (
        quorate("shell", servers, stdin="\n".join(commands).encode()).stdout.decode().splitlines()
    )
    assert lines[lines.index("OK") + 1 :] == [line for shown in SHOWN.values() for line in shown]


def test_help_and_completion_know_choices(cluster):
    with ShellConnection(cluster.servers[0], ANONYMOUS) as connection:
        known = Help(connection.call(b"COMMAND", b"DOCS"))
    assert known.describe("lmove")[0] == "LMOVE source destination <LEFT | RIGHT> <LEFT | RIGHT>"
    assert known.complete(["lmove", "a", "b"], "") == ["LEFT", "RIGHT"]
    assert known.complete(["zunion", "1", "a", "aggregate"], "m") == ["min", "max"]


def test_get_of_a_collection_says_what_to_use(cluster, servers):
    with Clerk(cluster.servers) as clerk:
        clerk.list("jobs").push_back("a")
    assert "`LRANGE key 0 -1`" in error_of(quorate("get", servers, "jobs"))
