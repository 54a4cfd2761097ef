"""Detects lost archive objects, using the file `archived.json` in the node's data directory.

An empty directory may be a new archive, or a network share that is not mounted. Only a node that
has seen objects there can tell the difference. The node therefore records the names of a few
objects, called *witnesses*, and checks that they still exist.

Witnesses that reappear do not prove that the share is back: a node that restarts the archive from
scratch may write them again under their old names. Each node therefore also writes a *marker*
object with a random name, and chooses a new name after a loss.
"""

from collections.abc import Iterable
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from quorate.archive.archive import Archive
from quorate.archive.names import ArchivedSnapshot, Piece
from quorate.archive.view import Gap
from quorate.codec.errors import DECODER_ERRORS, DecodeError
from quorate.storage.disk import Disk, read_file, replace_file

FILE_NAME = "archived.json"
MAX_GAPS = 16
"""How many of the latest gaps are remembered."""
_MIN_KEEP_MS = 86_400_000
"""The lowest `--archive-keep-days` that another node may be using."""


class Witness(NamedTuple):
    """The name of an object that was in the archive, and the index of its last entry."""

    name: str
    last: int


class Loss(msgspec.Struct, frozen=True):
    """A record that objects have disappeared from the archive.

    The archive is back when all `missing` objects and the `marker` exist again. `marker` is empty
    if the marker was not lost. `reached` and `gaps` are the values that `ArchiveMemory` had at the
    time of the loss.
    """

    missing: tuple[Witness, ...]
    reached: int
    gaps: tuple[Gap, ...]
    marker: str = ""

    @property
    def last_index(self) -> int:
        """The index of the latest entry that the archive is known to have contained."""
        return max(self.reached, *(witness.last for witness in self.missing))


class ArchiveMemory(msgspec.Struct, frozen=True):
    """What one node remembers about its archive across restarts."""

    location: str
    witnesses: tuple[Witness, ...] = ()
    """The object from which a restore of the latest state begins, and the last piece."""
    marker: str = ""
    """The name of this node's marker; empty until it is written."""
    reached: int = 0
    """The latest index that was restorable; gaps are known up to there."""
    gaps: tuple[Gap, ...] = ()
    """The gaps that were not acknowledged."""
    loss: Loss | None = None
    """The first loss that was not acknowledged."""

    def with_witnesses(self, parts: Iterable[Piece | ArchivedSnapshot | None]) -> ArchiveMemory:
        witnesses = (Witness(part.name, part.last) for part in parts if part is not None)
        return replace(self, witnesses=tuple(dict.fromkeys(witnesses)))

    def with_loss(self, loss: Loss) -> ArchiveMemory:
        return ArchiveMemory(self.location, gaps=self.gaps, loss=self.loss or loss)

    def before_loss(self) -> ArchiveMemory:
        """Restores the state from before the loss, unless the loss has been acknowledged."""
        loss = self.loss
        if loss is None:
            return self
        return ArchiveMemory(self.location, loss.missing, reached=loss.reached, gaps=loss.gaps)

    def with_gaps(self, gaps: Iterable[Gap]) -> ArchiveMemory:
        return replace(self, gaps=tuple(sorted(set(gaps))[-MAX_GAPS:]))


_decoder = msgspec.json.Decoder(ArchiveMemory)


def find_loss(archive: Archive, memory: ArchiveMemory, *, keep_ms: int | None) -> Loss | None:
    """Returns a `Loss` if a witness has disappeared, and otherwise None."""
    missing = _missing_witnesses(archive, memory.witnesses, keep_ms=keep_ms)
    if not missing:
        return None
    has_lost_marker = memory.marker and not archive.has(memory.marker)
    return Loss(missing, memory.reached, memory.gaps, memory.marker if has_lost_marker else "")


def _missing_witnesses(
    archive: Archive, witnesses: Iterable[Witness], *, keep_ms: int | None
) -> tuple[Witness, ...]:
    """Returns the missing witnesses, except any that `--archive-keep-days` may have removed."""
    missing = [witness for witness in witnesses if not archive.has(witness.name)]
    snapshots = archive.snapshots() if missing else []
    age_ms = min(keep_ms or _MIN_KEEP_MS, _MIN_KEEP_MS)
    old = [each.last for each in snapshots if each.date_ms <= snapshots[-1].date_ms - age_ms]
    return tuple(witness for witness in missing if witness.last > max(old, default=0))


def is_back(archive: Archive, loss: Loss, *, keep_ms: int | None) -> bool:
    """Whether the archive has the lost objects again; old ones may have been removed since."""
    proofs = [loss.marker] if loss.marker else [witness.name for witness in loss.missing]
    is_proven = any(map(archive.has, proofs))
    return is_proven and not _missing_witnesses(archive, loss.missing, keep_ms=keep_ms)


def save_memory(disk: Disk, memory: ArchiveMemory | None) -> None:
    """Durably replaces `archived.json`, or removes the file if `memory` is None."""
    if memory is not None:
        replace_file(disk, FILE_NAME, msgspec.json.encode(memory) + b"\n")
    elif FILE_NAME in disk.names():
        disk.remove(FILE_NAME)
        disk.sync_directory()


def load_memory(disk: Disk) -> ArchiveMemory | None:
    """Returns None if the node has never archived. Raises `DecodeError` for a damaged file."""
    if FILE_NAME not in disk.names():
        return None
    content = read_file(disk, FILE_NAME)
    try:
        return _decoder.decode(content)
    except DECODER_ERRORS as error:
        raise DecodeError(f"{disk.location(FILE_NAME)} is damaged") from error
