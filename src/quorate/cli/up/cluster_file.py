"""Defines a local cluster's directory layout and its `cluster.json` file.

`quorate up` uses the file to restart the cluster. The file lists only the initial members. The
`members` module finds the current members in the nodes' data.

    DIR/cluster.json    the cluster file
    DIR/node-N/data     the data directory of node N
    DIR/node-N/log      the log output of node N

Data that `quorate up` did not create, such as a restored directory, has no cluster file. If DIR is
itself a node's data directory, the logs go to DIR/up.
"""

import contextlib
import fcntl
import os
import secrets
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Self

import msgspec

from quorate.protocol.addresses import parse_address
from quorate.raft.configuration import MAX_NODE_ID, NodeId
from quorate.runtime.files.directories import make_ignored_directory
from quorate.runtime.files.ownership import create_file, ensure_directory, sync_directory
from quorate.runtime.files.system_errors import explained
from quorate.runtime.files.text_files import TextError, read_text
from quorate.runtime.net.local_ports import LOOPBACK, free_ports
from quorate.storage.identity import FILE_NAME as IDENTITY_NAME

FILE_NAME = "cluster.json"
_POLL_S = 0.05


def own_directory(directory: Path) -> Path:
    """Returns the directory that `quorate up` locks and writes to: never one that a node locks."""
    is_of_node = os.path.lexists(directory / IDENTITY_NAME)
    return directory / "up" if is_of_node and not (directory / FILE_NAME).exists() else directory


def make_directory(directory: Path) -> None:
    """Creates a directory for `quorate up`, unless it already exists.

    Raises:
        LocalClusterError: the directory cannot be created.
    """
    try:
        make_ignored_directory(directory)
    except OSError as error:
        raise LocalClusterError(f"cannot make {directory}: {explained(error)}") from error


def node_directory(directory: Path, node: NodeId) -> Path:
    """Returns the directory that `quorate up` gives a node."""
    return directory / f"node-{node}"


def data_dir_of(directory: Path, node: NodeId) -> Path:
    """Returns the data directory that `quorate up` gives a node."""
    return node_directory(directory, node) / "data"


class LocalClusterError(Exception):
    """The local cluster cannot be started. The message says what is wrong and what to do."""


@contextlib.contextmanager
def locked(directory: Path, *, wait_s: float) -> Iterator[None]:
    """Locks a cluster's directory for this process until the context exits.

    Args:
        wait_s: how long to wait for another process that is about to exit.

    Raises:
        LocalClusterError: another process holds the lock, or the directory cannot be read.
    """
    deadline = time.monotonic() + wait_s
    try:
        descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    except OSError as error:
        raise LocalClusterError(f"cannot use {directory}: {explained(error)}") from error
    try:
        while True:
            try:
                fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                if time.monotonic() >= deadline:
                    raise LocalClusterError(
                        f"the cluster in {directory} is already running under `quorate up` in "
                        "another terminal: use it, or stop it there first. To start its dead nodes "
                        "again, add --restart-dead"
                    ) from None
                time.sleep(_POLL_S)
            except OSError as error:
                raise LocalClusterError(f"cannot lock {directory}: {explained(error)}") from error
            else:
                break
        yield
    finally:
        os.close(descriptor)


class LocalMember(msgspec.Struct, frozen=True):
    """One node: its id and its addresses on this machine, `HOST:PORT`."""

    id: NodeId
    client: str
    peer: str


class ClusterFile(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The content of `cluster.json`: the initial configuration of a local cluster."""

    cluster_id: str
    members: tuple[LocalMember, ...]
    """The initial members."""
    initialized: bool = False
    """Whether every node's data directory has been created.

    After that, no node is initialized again, because a node that has lost its data has also
    forgotten its votes.
    """

    def __post_init__(self) -> None:
        if not self.members or len({member.id for member in self.members}) < len(self.members):
            raise ValueError("it must list one or more members, each with a unique id")
        for member in self.members:
            if not 1 <= member.id <= MAX_NODE_ID:
                raise ValueError(f"{member.id} is not the id of a node")
            parse_address(member.client)
            parse_address(member.peer)

    @classmethod
    def create(cls, directory: Path, nodes: int) -> Self:
        """Saves and returns a new cluster on free ports, or raises `LocalClusterError`."""
        if cls.load(directory) is not None:
            raise LocalClusterError(f"{directory} holds a cluster already")
        ports = free_ports(2 * nodes)
        file = cls.of_ports(ports[:nodes], ports[nodes:])
        file.save(directory)
        return file

    @classmethod
    def of_ports(cls, client_ports: Sequence[int], peer_ports: Sequence[int]) -> Self:
        """Returns a new cluster with nodes 1, 2, 3, ... on these ports."""
        members = tuple(
            LocalMember(NodeId(node), f"{LOOPBACK}:{client}", f"{LOOPBACK}:{peer}")
            for node, (client, peer) in enumerate(zip(client_ports, peer_ports, strict=True), 1)
        )
        return cls(cluster_id=f"local-{secrets.token_hex(4)}", members=members)

    @staticmethod
    def load(directory: Path) -> ClusterFile | None:
        """Reads the directory's cluster file, or returns None if there is none.

        Raises:
            LocalClusterError: the file cannot be read, or is damaged.
        """
        path = directory / FILE_NAME
        try:
            return _decoder.decode(read_text(path))
        except FileNotFoundError:
            return None
        except OSError as error:
            raise LocalClusterError(f"cannot read {path}: {explained(error)}") from error
        except (msgspec.DecodeError, TextError, RecursionError) as error:
            raise LocalClusterError(
                f"{path} does not describe a cluster: {error}. Restore it, or choose another "
                "directory"
            ) from error

    def save(self, directory: Path) -> None:
        """Writes the file atomically and durably, creating the directory if necessary.

        Raises:
            LocalClusterError: the file cannot be written.
        """
        path = directory / FILE_NAME
        temporary = path.with_suffix(".new")
        try:
            ensure_directory(directory)
            temporary.unlink(missing_ok=True)
            with os.fdopen(create_file(temporary, os.O_WRONLY), "wb") as file:
                file.write(msgspec.json.format(msgspec.json.encode(self)) + b"\n")
                file.flush()
                os.fsync(file.fileno())
            temporary.replace(path)
            sync_directory(directory)
        except OSError as error:
            raise LocalClusterError(f"cannot write {path}: {explained(error)}") from error


_decoder = msgspec.json.Decoder(ClusterFile)
