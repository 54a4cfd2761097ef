"""The slots among which Redis Cluster divides the keys."""

import binascii

SLOTS = 16_384


def slot_of(name: bytes) -> int:
    """Returns the slot of a key (Redis cluster specification, "Hash tags")."""
    tag, is_closed, _ = name.partition(b"{")[2].partition(b"}")
    return binascii.crc_hqx(tag if tag and is_closed else name, 0) % SLOTS
