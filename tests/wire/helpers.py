"""Ways to cut a stream of bytes, and both ends of a connection between servers."""

import itertools

from quorate.raft.configuration import NodeId
from quorate.wire.announcement import FEATURES
from quorate.wire.peer_hello import Hello
from quorate.wire.peer_link import PeerConnection

HELLO_OF_THE_FIRST_RELEASE = bytes.fromhex(
    "9b02a4626c75650201a96469736b2d6f662d3207ae3132372e302e302e313a37303032a000a0c2"
)
"""Of node 2, as commit 1ef8e93 encodes it."""


def one_by_one(data):
    """Returns each byte as a chunk of its own."""
    return [data[i : i + 1] for i in range(len(data))]


def cut(data, places):
    """Returns the data in chunks, cut at these places modulo its length."""
    edges = [0, *sorted(place % (len(data) + 1) for place in places), len(data)]
    return [data[start:end] for start, end in itertools.pairwise(edges)]


def hello_of(node, to, *, features=FEATURES):
    """Returns the hello of a node that connects to node `to`, or accepts if that is None."""
    return Hello(
        cluster_id="blue",
        sender=NodeId(node),
        to=None if to is None else NodeId(to),
        data_id=f"disk-of-{node}",
        boot=7,
        client_address=f"127.0.0.1:700{node}",
        features=features,
    )


def caller(max_frame_bytes=10_000):
    return PeerConnection(hello_of(1, 2), max_frame_bytes=max_frame_bytes)


def listener(max_frame_bytes=10_000):
    return PeerConnection(hello_of(2, None), max_frame_bytes=max_frame_bytes)


def connected(max_frame_bytes=10_000, *, round_trip_us=0):
    """Returns both ends of a connection, each of which has accepted the other."""
    a, b = caller(max_frame_bytes), listener(max_frame_bytes)
    assert b.receive(a.greet()) == []
    assert b.accept() == []
    assert a.receive(b.greet()) == []
    assert a.accept(round_trip_us=round_trip_us) == []
    return a, b
