"""Each command of Redis 7.2 is either in Quorate or in docs/reference/differences.md."""

import re
from collections import Counter
from contextlib import closing
from pathlib import Path

from tests.kv.redis_server import needs_redis, running_redis

from quorate.node.commands.catalogue import COMMANDS
from quorate.node.parsing.missing_commands import MISSING_COMMANDS

PAGE = Path(__file__).parents[2] / "docs/reference/differences.md"
NEW_IN_7_2 = {"WAITAOF"}
"""What the installed Redis 7.0 may lack."""


def missing_commands():
    """Returns the names in the first column of the table."""
    table = PAGE.read_text().split("\n## Missing commands\n")[1].split("\n## ")[0]
    rows = re.findall(r"^\| (`[^|]+) \|", table, re.MULTILINE)
    return re.findall(r"`([^`]+)`", " ".join(rows))


def test_missing_commands_are_missing():
    repeated = [name for name, count in Counter(missing_commands()).items() if count > 1]
    assert not repeated
    existing = {name.decode() for name in COMMANDS} & set(missing_commands())
    assert not existing, f"Quorate has {existing}: remove them from docs/reference/differences.md"
    assert {name.lower() for name in missing_commands()} == MISSING_COMMANDS


@needs_redis()
def test_all_missing_commands_are_listed():
    with running_redis() as connect, closing(connect()) as redis:
        docs = redis.execute("COMMAND", "DOCS")
    commands = NEW_IN_7_2 | {
        name.decode().upper()
        for name, fields in zip(docs[::2], docs[1::2], strict=True)
        if fields[fields.index(b"since") + 1] < b"7.3"
    }
    assert set(missing_commands()) == commands - {name.decode() for name in COMMANDS}
