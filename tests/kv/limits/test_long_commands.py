"""Before level 7, commands that could take long are refused, alone and in transactions."""

import pytest
from tests.kv.server import Server


@pytest.fixture
def server():
    return Server(6, max_value_bytes=64 * 1024 * 1024)


def test_lcs(server):
    server.write("SET", "long", "x" * 16 * 1024)
    server.write("SET", "longer", "x" * 16 * 1024 + "x")
    server.write("SET", "short", "x" * 1024)
    assert server.read("LCS", "short", "long", "LEN") == 1024
    assert "LCS takes strings of up to" in str(server.read("LCS", "long", "long"))
    assert "LCS takes strings of up to" in str(server.read("LCS", "longer", "short"))
    assert server.read("LCS", "longer", "missing") == b""
    replies = server.transact(*[("LCS", "short", "long", "LEN")] * 5)
    assert replies[0] == 1024
    assert "looks at more than" in str(replies[-1])


def test_bitfield(server):
    operations = ["SET", "u8", 0, 1] * 500
    assert len(server.write("BITFIELD", "k", *operations)) == 500
    assert "up to 500 operations" in str(server.write("BITFIELD", "k", *operations, "GET", "u8", 0))
    assert "looks at more than" in str(server.transact(*[("BITFIELD", "k", *operations)] * 30)[-1])


@pytest.mark.long
def test_copies_in_a_transaction(server):
    server.write("SET", "k", "x" * 20_000_000)
    assert server.transact(("COPY", "k", "k2"), ("MOVE", "k", 1)) == [1, 1]
    assert "looks at more" in str(server.transact(*[("COPY", "k2", "k3", "REPLACE")] * 4)[-1])


@pytest.mark.long
@pytest.mark.parametrize("level", [2, 3])
def test_many_short_commands_on_bits(level):
    """Commit 06939c7 executes them all. If this one refused some, their states would differ."""
    server = Server(level)
    server.write("SETBIT", "k", 7, 1)
    assert server.transact(*[("BITCOUNT", "k", 0, -1, "BIT")] * 10_000) == [1] * 10_000
