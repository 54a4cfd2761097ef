"""A connection that sends pipelines and returns replies and pushes in their order."""

import hiredis
from tests.node.memory_cluster import SECOND, encode


def words_of(request):
    return request.split() if isinstance(request, str) else request


def plain(reply):
    """Returns a reply with errors as text, and pushes as lists."""
    if isinstance(reply, list):
        return [plain(each) for each in reply]
    return str(reply) if isinstance(reply, hiredis.ReplyError) else reply


def invalidations(*keys):
    """Returns one message for each key; None stands for all keys."""
    return [[b"invalidate", None if key is None else [key]] for key in keys]


class Caller:
    def __init__(self, cluster, server):
        self.server = server
        self._cluster = cluster
        self._client = server.connect()
        self.id = self._client.id

    @property
    def is_closed(self):
        return self._client.is_closed

    def send(self, *requests):
        """Sends lines or tuples of words; returns all that has arrived when the nodes are quiet."""
        if requests:
            self._client.send_raw(b"".join(encode(*words_of(each)) for each in requests))
        self._cluster.run(SECOND // 8)  # a follower may learn of a commit by the next heartbeat
        return plain(self._client.take_replies())


def tracking(cluster, options="", server=None):
    """Returns a RESP3 connection, by default to a follower, that has tracking on."""
    caller = Caller(cluster, server or cluster.followers[0])
    assert caller.send("HELLO 3", f"CLIENT TRACKING ON {options}")[1:] == [b"OK"]
    return caller
