"""Stores a data directory's identity: its cluster, its node, and the data ids of its peers.

The identity is one small file that is replaced atomically: a temporary file is written, fsynced and
renamed, and then the directory is fsynced. Initialisation writes this file last, so a directory is
initialised if and only if the file exists.

The file is JSON, so that an operator can read it: `{"checksum":"...","identity":{...}}`. The
checksum is the hexadecimal CRC32C of the bytes of the `identity` value.
"""

import msgspec

from quorate.codec import crc32c
from quorate.codec.errors import DECODER_ERRORS
from quorate.codec.origin import NO_ORIGIN, Origin
from quorate.raft.configuration import Configuration, Member, NodeId
from quorate.storage.disk import Disk, read_file, replace_file
from quorate.storage.errors import CorruptionError, NoDataError, UnsupportedFormatError

FORMAT_VERSION = 1
"""The version of the file's format."""
FILE_NAME = "identity.json"
UNNAMED_MACHINE = "a `ReplicatedMachine`"
"""The `Identity.machine` of a state machine that is not a `Replicated` class."""


class Foundation(msgspec.Struct, frozen=True, kw_only=True):
    """Describes the log entry that turned this directory into a new cluster; see `disaster`.

    If the log does not contain that entry yet, the log ends immediately before it.

    Attributes:
        index: the index of the entry.
        term: the term of the entry; greater than that of any entry before it.
        configuration: the entry's configuration; this node is the only member.
        data: the entry's data, for the replicated state.
    """

    index: int
    term: int
    configuration: Configuration
    data: bytes = b""


class ReportedFailure(msgspec.Struct, frozen=True):
    """The log position at which an application's class failed; see `replica.failures`."""

    entry: int
    position: int
    reply: bytes
    """The reply that the caller gets if the failed step is skipped."""


class OrderlyStop(msgspec.Struct, frozen=True):
    """Records that no process up to and including start number `boot` executed past `index`."""

    boot: int
    index: int


class Adoption(msgspec.Struct, frozen=True, order=True):
    """An operator's choice of the node whose state all nodes of a class use. The greatest wins."""

    date_ms: int = 0
    node: int = 0


class Uptime(msgspec.Struct, frozen=True):
    """How long the node has run since it last changed its release; see `admin.automatic_raise`."""

    release: str
    duration_ms: int


class Identity(msgspec.Struct, frozen=True, kw_only=True):
    """The identity of a data directory; replaced, never changed in place.

    Attributes:
        format_version: the version of the file's format.
        cluster_id: the cluster that the node belongs to.
        node: the node's number.
        data_id: a random id, created with the directory. A directory that was wiped and initialised
            again has another one.
        boot: how many times a node was started on this directory.
        members: the members that the cluster was started with; none if the node joined later.
        peer_data_ids: the latest known `data_id` of each peer, among the members that the cluster
            was started with.
        foundation: how the cluster was made from the data of another one, if it was.
        origin: the origin of the cluster. It can be replaced while the log is empty, or while it
            has no identity.
        is_outdated: whether this is a backup, or other nodes have reported that it is not the
            latest directory of its node. No node may run on it then.
        machine: names the application's class or state machine, if the directory holds its state.
            The key/value table has no name, and its file does not have this field.
        failure: the last failure that the node has reported, if any.
        stop: the last shutdown at which the log of a class had entries that were never executed.
        adoption: the choice from which the state of a class descends, if there was one.
        uptime: saved while the node offers a later feature level than the cluster uses. A start of
            any other release removes it, even of one that does not know this field.
    """

    cluster_id: str
    node: NodeId
    data_id: str
    members: tuple[Member, ...]
    boot: int = 0
    peer_data_ids: dict[NodeId, str] = {}
    foundation: Foundation | None = None
    origin: Origin = NO_ORIGIN
    is_outdated: bool = False
    format_version: int = FORMAT_VERSION
    machine: str | msgspec.UnsetType = msgspec.UNSET
    failure: ReportedFailure | msgspec.UnsetType = msgspec.UNSET
    stop: OrderlyStop | msgspec.UnsetType = msgspec.UNSET
    adoption: Adoption | msgspec.UnsetType = msgspec.UNSET
    uptime: Uptime | msgspec.UnsetType = msgspec.UNSET

    @property
    def machine_name(self) -> str:
        """The name of the application's class or state machine; empty for the key/value table."""
        if self.machine:
            return self.machine
        # Release 0.2.0 did not write `machine`, but only servers bootstrap with client addresses.
        is_embedded = self.members and not any(member.client_address for member in self.members)
        return UNNAMED_MACHINE if is_embedded else ""

    def with_peer(self, node: NodeId, data_id: str) -> Identity:
        """Returns a copy that records a peer's `data_id`, or `self` if it is already recorded."""
        if self.peer_data_ids.get(node) == data_id:
            return self
        return msgspec.structs.replace(self, peer_data_ids={**self.peer_data_ids, node: data_id})

    def with_next_boot(self, release: str) -> Identity:
        """Returns a copy with `boot` incremented, and without the uptime of another release."""
        uptime = self.uptime if self.uptime and self.uptime.release == release else msgspec.UNSET
        return msgspec.structs.replace(self, boot=self.boot + 1, uptime=uptime)


class _Envelope(msgspec.Struct):
    checksum: str
    identity: msgspec.Raw


class _IdentityVersion(msgspec.Struct):
    format_version: int


_encoder = msgspec.json.Encoder()
_envelope_decoder = msgspec.json.Decoder(_Envelope)
_version_decoder = msgspec.json.Decoder(_IdentityVersion)
_identity_decoder = msgspec.json.Decoder(Identity)


def has_identity(disk: Disk) -> bool:
    """Whether the directory was initialised."""
    return FILE_NAME in disk.names()


def save_identity(disk: Disk, identity: Identity) -> None:
    """Replaces the identity of the directory, durably."""
    replace_file(disk, FILE_NAME, encode_identity(identity))


def encode_identity(identity: Identity) -> bytes:
    """Returns the content of an identity file."""
    value = _encoder.encode(identity)
    return _encoder.encode(_Envelope(_checksum(value), msgspec.Raw(value)))


def load_identity(disk: Disk) -> Identity:
    """Reads the identity of the directory.

    Raises:
        NoDataError: the directory is not initialised.
        CorruptionError: the file is not what was written.
        UnsupportedFormatError: another version of Quorate wrote it.
    """
    if not has_identity(disk):
        raise NoDataError(disk.location(""), "holds no data of a node")
    data = read_file(disk, FILE_NAME)
    return decode_identity(data, disk.location(FILE_NAME))


def decode_identity(data: bytes, location: str) -> Identity:
    """Decodes the content of an identity file; `location` names it in errors.

    Raises:
        CorruptionError: the file is not what was written.
        UnsupportedFormatError: another version of Quorate wrote it.
    """
    try:
        envelope = _envelope_decoder.decode(data)
        value = bytes(envelope.identity)
        if envelope.checksum != _checksum(value):
            raise CorruptionError(location, 0, "the identity does not match its checksum")
        version = _version_decoder.decode(value).format_version
        if version != FORMAT_VERSION:
            raise UnsupportedFormatError(location, found=version, supported=FORMAT_VERSION)
        return _identity_decoder.decode(value)
    except DECODER_ERRORS as error:
        raise CorruptionError(location, 0, f"not an identity: {error}") from error


def _checksum(value: bytes) -> str:
    return f"{crc32c.value(value):08x}"
