"""Errors about the data directory. Each message says what an operator can do.

The failed operation is never retried: the node stops before it acknowledges anything that depends
on it.
"""


class StorageError(Exception):
    """The data directory cannot be used, or can no longer be used."""


class CorruptionError(StorageError):
    """The disk does not hold what was written to it.

    Attributes:
        file: the damaged file.
        offset: the byte of the file at which the damage was found.
        reason: what is wrong there.
    """

    def __init__(self, file: str, offset: int, reason: str) -> None:
        super().__init__(
            f"{file} is damaged at byte {offset}: {reason}. Writes that this node acknowledged may "
            "be lost here, so it must not take part with this data. Put the file back as it was, "
            "or start the node on an empty directory with `quorate serve --join` and let it in "
            "again with `quorate member rejoin`"
        )
        self.file = file
        self.offset = offset
        self.reason = reason


class UnsupportedFormatError(StorageError):
    """A file was written in a format that this version of Quorate does not know."""

    def __init__(self, file: str, *, found: int, supported: int) -> None:
        super().__init__(
            f"{file} has format version {found}, this version of Quorate knows version "
            f"{supported}: start the node with the version of Quorate that wrote it"
        )


class DiskFullError(StorageError):
    """A file cannot grow because there is no space (ENOSPC or a quota)."""

    def __init__(self, file: str, action: str, *, is_quota: bool = False) -> None:
        cause = "the user's quota leaves no space" if is_quota else "no space left"
        super().__init__(
            f"{cause} to {action} {file}: free some space and start the node again; it recovers "
            "automatically"
        )


class DiskFailedError(StorageError):
    """A disk operation failed (EIO, or a failed fsync).

    After a failed fsync the disk's contents are unknown, and a second fsync may wrongly report
    success. So an fsync is never retried.
    """

    def __init__(self, file: str, action: str, cause: str) -> None:
        super().__init__(
            f"the disk failed to {action} {file}: {cause}. Check the disk, then start the node "
            "again; if its data is lost, start it on an empty directory with `quorate serve "
            "--join`, and let it in again with `quorate member rejoin`"
        )


class IdentityError(StorageError):
    """The directory, or that of a peer, is not the expected one."""


class NoDataError(IdentityError):
    """The data directory does not exist or contains no node's data. The data may be lost."""

    def __init__(self, directory: str, cause: str) -> None:
        super().__init__(
            f"{directory} {cause}. If this node was a member and has lost its data, start it with "
            "`--join` and the client address of another node, in place of `--member`, and let it "
            "in again with `quorate member rejoin`. Only if the whole cluster is new, add "
            "`--initialize`"
        )


class OutdatedDataError(StorageError):
    """The directory is a copy or a backup, and its node has acknowledged more since."""

    def __init__(self, directory: str, node: int) -> None:
        super().__init__(
            f"{directory} is a copy or a backup of the data directory of node {node}, and may lack "
            f"what node {node} has acknowledged since, so it must not take part in the cluster. "
            f"Start node {node} on its latest data directory; if that is lost, start it on an "
            "empty one with `quorate serve --join`, and let it in again with `quorate member "
            "rejoin`. If the cluster is lost, `quorate recover` makes a new one from this directory"
        )


class RecoveryError(StorageError):
    """No new cluster can be made from this data. Nothing was changed."""


class DirectoryInUseError(StorageError):
    """Another process has the data directory open."""

    def __init__(self, directory: str) -> None:
        super().__init__(
            f"the data directory {directory} is in use by another process: stop that process, or "
            "give this node a directory of its own"
        )


class DirectoryAccessError(StorageError):
    """The operating system refuses an operation for a reason such as missing permissions.

    Args:
        path: the directory or the file.
        action: the operation.
        cause: the operating system's error message.
        advice: what an operator can do.
    """

    def __init__(self, path: str, action: str, cause: str, advice: str) -> None:
        super().__init__(f"cannot {action} {path}: {cause}. {advice}")
