"""The marker file of a data directory whose data differs from that of a majority.

It is a JSON file of its own, which earlier releases leave alone. Its existence is what counts: a
damaged or empty file is a mark too, so a full disk does not prevent it.
"""

import contextlib

import msgspec

from quorate.codec.errors import DECODER_ERRORS
from quorate.protocol.status import Quarantine
from quorate.storage.disk import Disk, read_file
from quorate.storage.errors import DiskFullError

FILE_NAME = "quarantine.json"

_decoder = msgspec.json.Decoder(Quarantine)


def save_quarantine(disk: Disk, quarantine: Quarantine) -> None:
    """Marks a directory that has no mark, durably."""
    with contextlib.closing(disk.create(FILE_NAME)) as file:
        disk.sync_directory()
        with contextlib.suppress(DiskFullError):
            file.write_at(0, msgspec.json.encode(quarantine))
            file.sync()


def remove_quarantine(disk: Disk) -> None:
    """Removes the mark, if there is one, durably."""
    if FILE_NAME in disk.names():
        disk.remove(FILE_NAME)
        disk.sync_directory()


def warning_of_quarantine(disk: Disk) -> str:
    """Returns a warning for readers of the directory; empty if it has no mark."""
    quarantine = load_quarantine(disk)
    if quarantine is None:
        return ""
    return (
        f"the data in {disk.location('')} may be wrong: the node was quarantined, because "
        f"{quarantine.cause}. Take another node's data, unless you know that this node was right"
    )


def load_quarantine(disk: Disk) -> Quarantine | None:
    """Returns the mark of the directory; None if it has none."""
    if FILE_NAME not in disk.names():
        return None
    content = read_file(disk, FILE_NAME)
    try:
        return _decoder.decode(content)
    except DECODER_ERRORS:
        return Quarantine("its data differs from that of a majority")
