"""Fits findings to a node inside a program, which has other options than a server, and no keys."""

import msgspec

from quorate.protocol.status import FindingStatus, NodeStatus

ACTIONS = {
    "follower-lagging": "check its disk, processor and network; if it receives one snapshot after "
    "another, raise settings.snapshots.max_raft_state",
    "follower-slow": "use a faster connection, keep long work off the node's event loop, or raise "
    "settings.raft.election_timeout_us on all nodes",
    "address-unreachable": "give members= an address of its machine, and check /etc/hosts",
    "data-files-missing": "do not restart it. Move the files back, or check that the other nodes "
    "are healthy, and then start it on an empty directory; with admin= it rejoins by itself",
    "connections-refused": "find out which program keeps connections to the admin port open",
}
"""The actions that replace those for a server, by the name of the finding."""


def fitted(finding: FindingStatus, status: NodeStatus) -> FindingStatus:
    """Returns the finding with advice that the operator of this node can follow."""
    if not status.is_embedded:
        return finding
    action = ACTIONS.get(finding.name, finding.action)
    if "`quorate " in action and not status.client_address:
        action += " (`quorate` needs nodes that were started with admin=)"
    return msgspec.structs.replace(finding, action=action)
