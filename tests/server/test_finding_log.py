"""What an embedded node logs about its leader."""

import asyncio

from tests.node.cluster import Cluster

from quorate.node.findings.cluster import RESTART_S
from quorate.server.process.finding_log import warn_without_leader


def test_a_missing_leader_is_logged_once(caplog):
    """The port for other nodes was not published, and the log did not mention it."""

    async def watch():
        warning = asyncio.create_task(warn_without_leader(Cluster().servers[1].node.raft, 0))
        for _ in range(5 * RESTART_S):
            await asyncio.sleep(0)
        warning.cancel()

    asyncio.run(watch())
    (line,) = caplog.messages
    assert line.startswith("node 1 has heard no leader for ")
