"""Disaster recovery: creates a new cluster from one survivor if a majority is permanently lost.

Raft does not cover this case. Everything in the survivor's log is treated as committed, so the
operator must be sure that the other nodes will never come back. Entries that only they held are
lost, and clusters created from two different survivors would differ.

The order of the steps ensures that a crash leaves either the old node or the new one:

1. The log is made durable, as at any start. This also completes an earlier recovery that was
   interrupted in step 3. The directory still belongs to the old node.
2. The identity file is replaced with one that has a new cluster id, a new data id (the directory's
   random id), and a `Foundation`, which describes the entry that makes this node the only member.
   The new node exists as soon as that file is renamed into place.
3. The configuration entry that the `Foundation` describes is appended to the log. After a crash
   before this step, the next start (`restart`) or another run of the recovery appends the entry.

The new cluster id keeps out the old cluster's nodes if they do come back. The new data id
invalidates what they, and any processes of the old node, remember about this directory.
"""

from dataclasses import dataclass

import msgspec

from quorate.codec.origin import new_origin
from quorate.raft.configuration import MAX_REMOVED, Configuration, Member, NodeId
from quorate.raft.ready import DurableState
from quorate.storage.disk import Disk
from quorate.storage.errors import RecoveryError
from quorate.storage.identity import Foundation, Identity, load_identity, save_identity
from quorate.storage.quarantine import remove_quarantine
from quorate.storage.restart import examine_log, last_index, open_log


@dataclass(frozen=True, slots=True)
class Survivor:
    """What a new cluster would get from a directory.

    Attributes:
        identity: the identity of the directory.
        last_index: the index of the last entry of its log.
        last_term: the term of that entry. Among several survivors, the one with the greatest (term,
            index) has everything that a majority of them ever acknowledged.
        configuration: the latest configuration in its log.
        warnings: what an operator should know about the state in which the data was found.
    """

    identity: Identity
    last_index: int
    last_term: int
    configuration: Configuration
    warnings: tuple[str, ...]


def examine_survivor(
    disk: Disk, node: NodeId, *, cluster_id: str | None = None, member: Member | None = None
) -> Survivor:
    """Reads what a new cluster would get from the directory. Changes nothing.

    Args:
        disk: the directory.
        node: the node that it should belong to.
        cluster_id: the id of the new cluster, if it is known.
        member: this node in the new cluster, if it is known; see `make_new_cluster`.

    Raises:
        RecoveryError: the directory belongs to another node, or it cannot be made into a cluster
            with this id.
        StorageError: the directory cannot be read, or is damaged.
    """
    identity = _load_identity_of(disk, node)
    if cluster_id == identity.cluster_id:
        foundation = _check_unfinished(disk, identity)
        if member is not None:
            _check_repeated(disk, identity, foundation, member)
    return _examine(disk, identity)[0]


def make_new_cluster(disk: Disk, *, cluster_id: str, member: Member, data: bytes = b"") -> Identity:
    """Makes the node of this directory the only member of a new cluster, with its log as it is.

    If a crash interrupts it, another call with the same arguments completes it.

    Args:
        disk: the directory.
        cluster_id: the new cluster's id; it must differ from the old one.
        member: this node in the new cluster: its old number, its addresses, and a new, random data
            id.
        data: the data of the bootstrap entry. A call that completes an earlier one ignores it.

    Raises:
        RecoveryError: no cluster can be made from the directory with these arguments. Nothing was
            changed.
        StorageError: the directory cannot be read or written, or is damaged.
    """
    identity = _load_identity_of(disk, member.id)
    if identity.cluster_id != cluster_id:
        _examine(disk, identity)  # raises before anything is written
        log, _ = open_log(disk, identity)
        log.close()
        # Read it again: `open_log` may have appended the entry of an interrupted recovery.
        survivor, state = _examine(disk, identity)
        foundation = Foundation(
            index=survivor.last_index + 1,
            term=state.term + 1,
            configuration=Configuration(
                voters=(member,), removed=_old_data_ids(identity, survivor.configuration)
            ),
            data=data,
        )
        identity = Identity(
            cluster_id=cluster_id,
            node=identity.node,
            data_id=member.data_id,
            members=(member,),
            boot=identity.boot,
            foundation=foundation,
            machine=identity.machine_name or msgspec.UNSET,
            origin=new_origin(
                {member.id: member.data_id}, identity.origin.lineage(identity.cluster_id)
            ),
        )
        save_identity(disk, identity)
    else:
        _check_repeated(disk, identity, _check_unfinished(disk, identity), member)
    log, _ = open_log(disk, identity)
    log.close()
    remove_quarantine(disk)  # the new cluster has no other data to differ from
    return identity


def _load_identity_of(disk: Disk, node: NodeId) -> Identity:
    identity = load_identity(disk)
    if identity.node != node:
        raise RecoveryError(
            f"{disk.location('')} is the data directory of node {identity.node}, not of node "
            f"{node}: use the directory's node id"
        )
    return identity


def _examine(disk: Disk, identity: Identity) -> tuple[Survivor, DurableState]:
    restart = examine_log(disk, identity)
    state = restart.state
    if state.snapshot_is_lost:
        raise RecoveryError(
            f"{restart.warnings[0]}. The earlier state is therefore missing: no cluster can be "
            "made from this directory. Take another survivor"
        )
    if last_index(state) == 0:
        raise RecoveryError(
            f"the log in {disk.location('')} is empty, so there is nothing to save: take another "
            "survivor, or start a new cluster with `quorate serve --initialize`"
        )
    configured = [entry.configuration for entry in state.entries if entry.configuration is not None]
    survivor = Survivor(
        identity=identity,
        last_index=last_index(state),
        last_term=state.entries[-1].term if state.entries else state.snapshot.term,
        configuration=configured[-1] if configured else state.snapshot.configuration,
        warnings=restart.warnings,
    )
    return survivor, state


def _old_data_ids(identity: Identity, configuration: Configuration) -> tuple[str, ...]:
    """The ids of the old cluster's data directories, none of which may join the new one."""
    old = {member.data_id for member in configuration.members} | {identity.data_id}
    old |= set(identity.peer_data_ids.values())
    removed = (*configuration.removed, *sorted(old - {"", *configuration.removed}))
    return removed[-MAX_REMOVED:]


def _check_unfinished(disk: Disk, identity: Identity) -> Foundation:
    """Checks that a recovery gave the cluster its id, and that no node has run since."""
    foundation = identity.foundation
    if foundation is None:
        raise RecoveryError(
            f"{identity.cluster_id} is the id that the cluster has already: give the new one "
            "another id, so that it rejects the old cluster's nodes"
        )
    if last_index(examine_log(disk, identity).state) > foundation.index:
        raise RecoveryError(
            f"{disk.location('')} belongs to cluster {identity.cluster_id} since an earlier "
            "recovery, and a node has run on it since: start that node, or, if the majority of "
            "that cluster is lost too, give another id"
        )
    return foundation


def _check_repeated(disk: Disk, identity: Identity, foundation: Foundation, member: Member) -> None:
    """Checks that the earlier recovery, which this one completes, had the same addresses."""
    (before,) = foundation.configuration.voters
    if msgspec.structs.replace(member, data_id=before.data_id) != before:
        raise RecoveryError(
            f"{disk.location('')} belongs to cluster {identity.cluster_id} since a recovery with "
            f"the addresses {before.peer_address} for peers and {before.client_address} for "
            "clients: give the same ones, and change them when the node runs"
        )
