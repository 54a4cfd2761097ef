"""Decides when the cluster has refused a Clerk, so that its calls fail instead of waiting.

One refusal is not enough while another node may serve: a node that is cut off does not know a new
password yet, and a node may have a bad certificate. So every node is tried first.
"""

from collections.abc import Collection

from quorate.client.core.errors import AccessError, TlsError


class AccessFailures:
    """The attempts to connect that have failed since a node last served."""

    def __init__(self) -> None:
        self._failures: dict[str, AccessError | None] = {}

    def note_failure(self, server: str, refusal: AccessError | None) -> None:
        """Notes a failed attempt; without a refusal, the node has not answered."""
        self._failures[server] = refusal

    def reset(self) -> None:
        self._failures.clear()

    def take_denial(self, servers: Collection[str]) -> AccessError | None:
        """Returns the error for all calls, once, if none of the nodes will accept the Clerk."""
        if any(server not in self._failures for server in servers):
            return None
        refusals = [each for server in servers if (each := self._failures[server]) is not None]
        # All nodes have the same users, but each has its own certificate: a few bad ones say
        # nothing about nodes that are restarting.
        decisive = [refusal for refusal in refusals if not isinstance(refusal, TlsError)]
        if len(refusals) > len(servers) // 2:
            decisive += refusals
        if not decisive:
            return None
        self.reset()
        return decisive[0]
