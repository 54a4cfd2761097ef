"""What can be wrong with the contents of an archive or a backup."""

import contextlib
from collections.abc import Iterator

from quorate.archive.object_store import ArchiveError
from quorate.replica.replicated_state import UnknownLevelError
from quorate.storage.errors import CorruptionError, UnsupportedFormatError


class DamageError(ArchiveError):
    """An object is not what was written. Other objects may hold the same entries."""


class NoArchiveError(ArchiveError):
    """A location holds no archive."""


class NoSuchPointInTimeError(ArchiveError):
    """The archive lacks the requested point in time; the message names the nearest ones."""


class LaterReleaseError(ArchiveError):
    """An object was written by a later release, or by one with another draft of its level."""

    def __init__(self, location: str) -> None:
        super().__init__(
            f"a later release of Quorate has written {location}, or one with another draft of its "
            "level: use that release"
        )


@contextlib.contextmanager
def reading(location: str) -> Iterator[None]:
    """Converts storage errors, whose advice is about data directories, to archive errors."""
    try:
        yield
    except CorruptionError as error:
        text = f"{location} is damaged at byte {error.offset}: {error.reason}"
        raise DamageError(text) from error
    except (UnsupportedFormatError, UnknownLevelError) as error:
        raise LaterReleaseError(location) from error
    except ValueError as error:  # the checksums are right, but the bytes cannot be decoded
        raise DamageError(f"{location} is damaged: {error}") from error
