"""Manages the marker file that quarantines a directory whose data differs from the majority's.

A node that starts on a marked directory does not serve its data. The marker is a separate JSON
file, which earlier releases ignore. Only its existence matters: a damaged or empty file also
counts, so a full disk does not prevent a quarantine.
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
    """Durably creates the marker, which must not exist yet."""
    with contextlib.closing(disk.create(FILE_NAME)) as file:
        disk.sync_directory()
        with contextlib.suppress(DiskFullError):
            file.write_at(0, msgspec.json.encode(quarantine))
            file.sync()


def remove_quarantine(disk: Disk) -> None:
    """Durably removes the marker, if it exists."""
    if FILE_NAME in disk.names():
        disk.remove(FILE_NAME)
        disk.sync_directory()


def warning_of_quarantine(disk: Disk) -> str:
    """Returns a warning for users of the directory's data; empty if it is not quarantined."""
    quarantine = load_quarantine(disk)
    if quarantine is None:
        return ""
    return (
        f"the data in {disk.location('')} may be wrong: the node was quarantined, because "
        f"{quarantine.cause}. Take another node's data, unless you know that this node was right"
    )


def load_quarantine(disk: Disk) -> Quarantine | None:
    """Returns the directory's quarantine; None if there is no marker."""
    if FILE_NAME not in disk.names():
        return None
    content = read_file(disk, FILE_NAME)
    try:
        return _decoder.decode(content)
    except DECODER_ERRORS:
        return Quarantine("its data differs from that of a majority")
