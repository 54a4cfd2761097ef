"""What a web service needs of its node: options from the environment, JSON, and no freeze."""

import json
import subprocess
import sys

import pytest
from tests.embedded.shelf import Shelf

from quorate import CommandError, EmbeddedNode
from quorate.protocol.status import NodeStatus

pytestmark = pytest.mark.long


def test_options_are_plain_and_status_is_json(members, tmp_path):
    place = {"members": {1: members[1]}, "directory": tmp_path}
    with EmbeddedNode(Shelf, node="1", election_timeout=0.05, max_value_bytes=99, **place) as node:
        with pytest.raises(CommandError, match="the limit is 99"):
            node.call(Shelf.put, "a" * 100)
        status = node.status()
    assert status.election_timeout_ms == 50
    assert type(status) is NodeStatus
    assert json.loads(json.dumps(dict(status)))["members"][0]["id"] == status.members[0].id == 1
    with pytest.raises(ValueError, match="in seconds"):
        EmbeddedNode(Shelf, node=1, election_timeout=500, **place)
    with pytest.raises(ValueError, match="number of a member, not 'web-1'"):
        EmbeddedNode(Shelf, node="web-1", **place)


UNDER_GEVENT = """
from gevent import monkey; monkey.patch_all()
import asyncio, sys, uvloop
from quorate import AsyncEmbeddedNode, EmbeddedNode
from tests.embedded.shelf import Shelf
place = dict(node=1, members={1: sys.argv[1]}, directory=sys.argv[2], election_timeout=0.05)
async def put():
    async with AsyncEmbeddedNode(Shelf, **place) as node:
        print(await node.call(Shelf.put, "a"))
for start in EmbeddedNode(Shelf, **place).start, lambda: uvloop.run(put()):
    try:
        start()
    except RuntimeError as error:
        print("without gevent" in str(error))
asyncio.run(put())
"""


def test_node_under_gevent_works_or_refuses(members, tmp_path, pytestconfig):
    """The node's loop took the only thread, and the process froze."""
    program = [sys.executable, "-c", UNDER_GEVENT, members[1], tmp_path]
    output = subprocess.check_output(program, text=True, cwd=pytestconfig.rootpath)
    assert output.split() == ["True", "True", "1"]
