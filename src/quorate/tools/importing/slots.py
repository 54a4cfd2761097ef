"""The slots of a Redis Cluster: which slot a key has, and which master serves it."""

import binascii
import re
from typing import Any, NamedTuple

SLOTS = 16_384

_OWN_LINE = re.compile(r"^(\w+) \S+ \S*\bmyself\b.*$", re.MULTILINE)
_OPEN_MOVE = re.compile(r" \[(\d+)-[<>]-")


class Shard(NamedTuple):
    """A master with its slots. The address is `HOST:PORT`."""

    node_id: str
    address: str
    slots: frozenset[int]


class OwnLine(NamedTuple):
    """What a node says of itself in `CLUSTER NODES`.

    Attributes:
        node_id: its id.
        moving_slots: the slots with keys that it is sending to another master, or receiving.
    """

    node_id: str
    moving_slots: list[int]


def slot_of(name: bytes) -> int:
    """Returns the slot of a key (Redis cluster specification, "Hash tags")."""
    tag, is_closed, _ = name.partition(b"{")[2].partition(b"}")
    return binascii.crc_hqx(tag if tag and is_closed else name, 0) % SLOTS


def shards_in(reply: list[Any], asked_host: str) -> list[Shard]:
    """Returns the shards in a reply to `CLUSTER SLOTS`, in the order of their first slots.

    Args:
        reply: for each range, its first and last slot, its master, and its replicas.
        asked_host: the host that has replied. It stands for a host that the reply leaves out.
    """
    slots: dict[tuple[str, str], set[int]] = {}
    for first, last, (endpoint, port, node_id, *_), *_ in sorted(reply, key=lambda each: each[0]):
        host = asked_host if endpoint in {None, b"", b"?"} else endpoint.decode(errors="replace")
        address = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
        slots.setdefault((node_id.decode(), address), set()).update(range(first, last + 1))
    return [Shard(*node, frozenset(owned)) for node, owned in slots.items()]


def own_line_in(reply: bytes) -> OwnLine:
    """Parses a reply to `CLUSTER NODES`. Only a node's own line shows the slots that it moves."""
    found = _OWN_LINE.search(reply.decode(errors="replace"))
    if found is None:
        return OwnLine("", [])
    return OwnLine(found[1], [int(slot) for slot in _OPEN_MOVE.findall(found[0])])
