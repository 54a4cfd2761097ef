"""A server collects reference cycles rarely, and never those that were in use when it defragmented.

Compiled, a nested `def` in `WATCH` made a cycle, which kept its keys and an abandoned transaction.
"""

import gc

from tests.node.memory_cluster import Cluster

from quorate.protocol.levels import Since
from quorate.wire.announcement import Levels


def test_watch_leaves_no_reference_cycle():
    cluster = Cluster(1, levels=Levels(1, Since.SESSION_MEMORY))
    client = cluster.run_until_led().connect()
    cluster.settle()
    gc.collect(0)
    gc.disable()
    try:
        client.send("WATCH", "k")
        cluster.settle()
        assert gc.collect(0) == 0
    finally:
        gc.enable()
    assert client.take() == b"+OK\r\n"
