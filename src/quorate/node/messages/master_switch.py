"""The message by which a Sentinel tells its clients to use another master.

A client such as Jedis subscribes on every sentinel, and changes its master only for this message.
Each node names itself as the master (`commands.server.sentinel`). So when a node has lost its
subscribers, each other node sends the message to its own ones. It does not go through the log.
"""

from typing import Final

from quorate.kv.data.events.records import Published
from quorate.kv.data.events.subscribers import CHANNEL
from quorate.node.monitoring.overview import Overview
from quorate.protocol.addresses import parse_address
from quorate.raft.configuration import NodeId

SERVICE: Final = b"mymaster"
"""The name that Redis's documentation and most configurations use."""
_CHANNEL: Final = b"+switch-master"
SWITCH_TOPIC: Final = CHANNEL + _CHANNEL


def master_switch(overview: Overview, lost: int) -> Published | None:
    """Returns the message that names this node in place of another; None if it names no master."""
    new = overview.master_address
    if new is None:
        return None
    old = overview.client_address(NodeId(lost)) or new
    words = [str(word) for address in (old, new) for word in parse_address(address)]
    return Published(_CHANNEL, b"%b %b" % (SERVICE, " ".join(words).encode()), [SWITCH_TOPIC])
