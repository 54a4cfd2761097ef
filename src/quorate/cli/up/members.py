"""Finds a local cluster's current members and their data directories, for `quorate up`.

`cluster.json` lists only the initial members. Each node's Raft log records the current members. If
the logs disagree, the log that would win an election is used. A data directory is matched to a
member by its data id, not by its name.

A directory is rejected if it contains data that no node can start from, such as an archive.
Starting an empty cluster there would make the data look lost.
"""

import shlex
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from quorate.archive.names import LABEL
from quorate.cli.up.cluster_file import (
    ClusterFile,
    LocalClusterError,
    LocalMember,
    data_dir_of,
    own_directory,
)
from quorate.raft.configuration import Member, NodeId
from quorate.runtime.files.disk import DirectoryDisk
from quorate.storage.errors import DirectoryInUseError, StorageError
from quorate.storage.identity import FILE_NAME as IDENTITY_NAME
from quorate.storage.identity import Identity, decode_identity
from quorate.storage.known_members import KnownMembers, known_members

_POLL_S = 0.05


@dataclass(frozen=True, slots=True)
class LocalNode:
    """A member of a local cluster."""

    member: LocalMember
    data_dir: Path | None
    """The node's data directory, or None if it is not inside the cluster's directory."""
    is_running: bool = False
    """Whether a process is using the data directory."""


@dataclass(frozen=True, slots=True)
class LocalNodes:
    """The nodes of a local cluster."""

    members: tuple[LocalNode, ...]
    removed: tuple[NodeId, ...] = ()
    """The ids of removed members whose data is still there."""
    waiting: tuple[NodeId, ...] = ()
    """The ids of nodes that were started to join, and have not been added yet."""


@dataclass(frozen=True, slots=True)
class _DataDir:
    path: Path
    identity: Identity | None  # None if damaged, which the node reports at startup
    known: KnownMembers | None
    is_running: bool

    @property
    def age(self) -> tuple[bool, int, int, int]:
        """A sort key that orders copies of one node's data from oldest to newest."""
        boot = 0 if self.identity is None else self.identity.boot
        term, index = (
            (0, 0) if self.known is None else (self.known.last_term, self.known.last_index)
        )
        return self.is_running, boot, term, index

    def belongs_to(self, member: Member) -> bool:
        if self.identity is None:
            return False
        if member.data_id:
            return self.identity.data_id == member.data_id
        # At first, the log has no data ids for the initial members.
        return self.identity.node == member.id and bool(self.identity.members)


def find_nodes(directory: Path, file: ClusterFile, *, wait_s: float) -> LocalNodes:
    """Finds the current members and their data directories. Writes nothing.

    Args:
        wait_s: how long to wait for processes that are about to exit.
    """
    if not file.initialized:  # this is the first start, or the first one was interrupted
        return LocalNodes(
            tuple(LocalNode(member, data_dir_of(directory, member.id)) for member in file.members)
        )
    found = _data_dirs(directory, wait_s)
    # `quorate recover` turns this cluster into a new one with a different id.
    clusters = {file.cluster_id}
    clusters |= {d.identity.cluster_id for d in found if d.identity and d.identity.foundation}
    ours = [d for d in found if d.identity is None or d.identity.cluster_id in clusters]
    return _current_nodes(directory, ours, [Member(m.id, m.peer, m.client) for m in file.members])


def adopt_nodes(directory: Path, *, wait_s: float) -> tuple[ClusterFile, LocalNodes] | None:
    """Finds a cluster that has no `cluster.json`, such as a restored one. Writes nothing.

    Returns:
        An equivalent `ClusterFile` and the nodes, or None if the directory contains no node data.

    Raises:
        LocalClusterError: the data belongs to several clusters, or no node can start from it.
    """
    found = _data_dirs(directory, wait_s)
    if not found:
        return None
    identities = {d.path: d.identity for d in found if d.identity is not None}
    clusters = {identity.cluster_id: path for path, identity in identities.items()}
    if len(clusters) > 1:
        listed = ", ".join(f"{name} in {path}" for name, path in clusters.items())
        raise LocalClusterError(
            f"{directory} holds the data of several clusters ({listed}): give the directory of "
            "one as --dir, or an empty one for a new cluster"
        )
    first = shlex.quote(str(found[0].path))
    if identities and all(identity.is_outdated for identity in identities.values()):
        raise LocalClusterError(
            f"{first} holds a backup or outdated data, on which no node may run: create a data "
            f"directory from it with `quorate restore {first}`, and give that as --dir"
        )
    founders = max((identity.members for identity in identities.values()), key=len, default=())
    nodes = _current_nodes(own_directory(directory), found, founders)
    members = tuple(node.member for node in nodes.members)
    if not any(node.data_dir for node in nodes.members) or not all(m.client for m in members):
        raise LocalClusterError(
            f"{first} holds the data of a node that is running, damaged, embedded in an "
            f"application or not a member: check it with `quorate verify {first}`, or choose "
            "another --dir"
        )
    (cluster_id,) = clusters
    return ClusterFile(cluster_id=cluster_id, members=members, initialized=True), nodes


def _current_nodes(
    directory: Path, ours: Sequence[_DataDir], members: Sequence[Member]
) -> LocalNodes:
    """Matches members to data directories. `members` is used only if no log can be read."""
    known = [d.known for d in ours if d.known is not None and d.known.configuration.members]
    newest = max(known, key=lambda known: (known.last_term, known.last_index), default=None)
    removed: tuple[str, ...] = ()
    if newest is not None:
        members = sorted(newest.configuration.members, key=lambda member: member.id)
        removed = newest.configuration.removed
    nodes = tuple(_node_of(member, ours, directory) for member in members)
    taken = {node.data_dir for node in nodes}
    others = [d.identity for d in ours if d.identity is not None and d.path not in taken]
    return LocalNodes(
        nodes,
        removed=tuple(other.node for other in others if other.data_id in removed),
        waiting=tuple(other.node for other in others if other.data_id not in removed),
    )


def _data_dirs(directory: Path, wait_s: float) -> list[_DataDir]:
    """Inspects the data directories: the directory itself, and those up to two levels below."""
    own = own_directory(directory)
    files = [*own.glob(f"*/{IDENTITY_NAME}"), *own.glob(f"*/*/{IDENTITY_NAME}")]
    paths = [file.parent for file in sorted(files)]
    if own != directory:
        paths.insert(0, directory)
    deadline = time.monotonic() + wait_s
    return [_inspect(path, deadline) for path in paths]


def _inspect(path: Path, deadline: float) -> _DataDir:
    identity_file = path / IDENTITY_NAME
    try:
        identity = decode_identity(identity_file.read_bytes(), str(identity_file))
    except OSError, StorageError:
        return _DataDir(path, None, None, is_running=False)
    while True:
        try:
            with DirectoryDisk(path) as disk:
                return _DataDir(path, identity, known_members(disk, identity), is_running=False)
        except DirectoryInUseError:
            if time.monotonic() >= deadline:
                return _DataDir(path, identity, None, is_running=True)
            time.sleep(_POLL_S)
        except StorageError:  # such as a damaged identity
            return _DataDir(path, identity, None, is_running=False)


def _node_of(member: Member, found: Sequence[_DataDir], directory: Path) -> LocalNode:
    local = LocalMember(member.id, member.client_address, member.peer_address)
    usual = data_dir_of(directory, member.id)
    own = [data_dir for data_dir in found if data_dir.belongs_to(member)]
    if own:  # a copied directory gives several matches; never run on an older copy
        newest = max(own, key=lambda data_dir: (data_dir.age, data_dir.path == usual))
        return LocalNode(local, newest.path, newest.is_running)
    is_damaged = any(data_dir.path == usual and data_dir.identity is None for data_dir in found)
    return LocalNode(local, usual if is_damaged else None)


# ---------------------------------------------------------------------- other data

_RESTORE = "create a data directory from it with `quorate restore {}`, and give that as --dir"
_IMPORT = "start a cluster with another --dir, then run `quorate import {}`"
_PUT_BACK = "put its identity.json back, or choose another --dir for a new cluster"
_SIGNS = (
    ((LABEL, f"*/{LABEL}"), "an archive", _RESTORE),
    (("[0-9]*.wal", "[0-9]*.snapshot", "node-*/data/*.wal"), "a part of a node's data", _PUT_BACK),
    (("*.rdb", "*.aof", "*.aof.manifest", "appendonlydir"), "the data of a Redis", _IMPORT),
)


def refuse_other_data(directory: Path) -> None:
    """Raises `LocalClusterError` if a directory for a new cluster holds data of another kind."""
    for patterns, kind, advice in _SIGNS:
        for found in (path for pattern in patterns for path in directory.glob(pattern)):
            advised = advice.format(shlex.quote(str(directory)))
            raise LocalClusterError(f"{directory} holds {kind} ({found.name}): {advised}")
