"""A connection that sends pipelines and returns replies and pushes in their order."""

import hiredis
from tests.node.memory_cluster import SECOND, encode

from quorate.raft.messages import Forward, ForwardAnswer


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
        self.socket = server.connect()
        self.id = self.socket.id

    @property
    def is_closed(self):
        return self.socket.is_closed

    def send(self, *requests):
        """Sends lines or tuples of words; returns all that has arrived when the nodes are quiet."""
        if requests:
            self.socket.send_raw(b"".join(encode(*words_of(each)) for each in requests))
        self._cluster.run(SECOND // 8)  # a follower may learn of a commit by the next heartbeat
        return plain(self.socket.take_replies())


def tracking(cluster, options="", server=None):
    """Returns a RESP3 connection, by default to a follower, that has tracking on."""
    caller = Caller(cluster, server or cluster.followers[0])
    assert caller.send("HELLO 3", f"CLIENT TRACKING ON {options}")[1:] == [b"OK"]
    return caller


def hold_commits(cluster, follower):
    cluster.holds = lambda packet: (
        packet.to == follower.id and not isinstance(packet.message, ForwardAnswer)
    )


def forwards_later_write(packet):
    return isinstance(packet.message, Forward) and b"later" in packet.message.data


def hold_commits_from(cluster, follower, key):
    """Makes a follower fall behind at its write to this key. Its `later` write stays pending."""
    is_behind = False

    def holds(packet):
        nonlocal is_behind
        is_behind |= isinstance(packet.message, Forward) and key in packet.message.data
        is_commit = packet.to == follower.id and not isinstance(packet.message, ForwardAnswer)
        return forwards_later_write(packet) or (is_behind and is_commit)

    cluster.holds = holds
