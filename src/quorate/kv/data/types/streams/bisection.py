"""Finds an id among packed records, without unpacking them."""

from quorate.protocol.stream_ids import ID_BYTES


def count_below(packed: bytes, entry_id: bytes, offset: int, width: int, count: int) -> int:
    """Returns how many records have a lesser id.

    Args:
        packed: holds records that each begin with an id, in ascending order.
        entry_id: need not be among them.
        offset: where the first record begins.
        width: the length of a record.
        count: the number of records.
    """
    if packed[offset : offset + ID_BYTES] >= entry_id:  # queues are mostly used at their head
        return 0
    low, high = 0, count
    while low < high:
        middle = (low + high) // 2
        start = offset + middle * width
        if packed[start : start + ID_BYTES] < entry_id:
            low = middle + 1
        else:
            high = middle
    return low
