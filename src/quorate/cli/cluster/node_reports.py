"""Asks the nodes for what `quorate status` shows."""

from collections.abc import Sequence
from typing import NamedTuple

import click
import msgspec

from quorate.admin.errors import CommandFailure
from quorate.admin.one_cluster import common_cluster
from quorate.admin.survey import ask_each, ask_through, best_informed, check_admitted, statuses_in
from quorate.client.connection.access import Access
from quorate.client.connection.ask import AccessRefusedError, NoAnswerError, UncheckedLoginError
from quorate.node.findings.catalogue import findings_of
from quorate.protocol.status import (
    ArchiveStatus,
    CertificateStatus,
    FindingStatus,
    MachineStatus,
    MemberStatus,
    NodeStatus,
    SnapshotProgress,
)


class NodeReport(msgspec.Struct, frozen=True, kw_only=True):
    """One node, as `quorate status --json` lists it.

    If no answer has come from the node, only `client_address` and `reachable` are known; all other
    fields are None.

    Attributes:
        id: its number.
        role: `follower`, `pre-candidate`, `candidate` or `leader`.
        term: its current term.
        commit_index: up to which index it knows the log to be committed.
        last_applied: up to which index it has applied the log.
        raft_state_bytes: the size of its persisted Raft state.
        snapshot_index: the last log index that its newest snapshot covers; 0 without one.
        snapshot_bytes: the size of that snapshot; 0 without one.
        snapshot_age_ms: the age of that snapshot in cluster time; None without one.
        snapshot_is_lost: whether its snapshot is unreadable; it then waits for the leader's.
        snapshot_has_failed: whether the last snapshot that it began has failed.
        snapshot_refusal: why, if a program's state was the cause; empty for a lack of disk space.
        snapshot_taking: the progress of a snapshot that it is taking.
        snapshot_receiving: the progress of a snapshot that the leader is sending to it.
        snapshot_restoring: the progress of a snapshot that it is reading.
        snapshots_sending: the progress of snapshots that it is sending to followers.
        client_address: where it serves clients; the address that was asked if it did not answer.
        pid: its process id.
        level: the cluster's feature level, as far as the node has applied the log.
        latest_level: the latest level that the node offers.
        build: whether its core is `compiled` or `interpreted`.
        tls_mode: `off`, `allow`, `prefer` or `require`.
        certificates: the certificates that it uses for new connections.
        archive: the archive's state as the node last saw it; also None without `--archive`.
        is_embedded: whether it runs inside a program.
        machine: the class of an embedded node, and its versions; also None without a class.
        findings: the problems that it reports.
        reachable: whether it has answered this machine. If not, another node may have asked it.
    """

    id: int | None = None
    role: str | None = None
    term: int | None = None
    commit_index: int | None = None
    last_applied: int | None = None
    raft_state_bytes: int | None = None
    snapshot_index: int | None = None
    snapshot_bytes: int | None = None
    snapshot_age_ms: int | None = None
    snapshot_is_lost: bool | None = None
    snapshot_has_failed: bool | None = None
    snapshot_refusal: str | None = None
    snapshot_taking: SnapshotProgress | None = None
    snapshot_receiving: SnapshotProgress | None = None
    snapshot_restoring: SnapshotProgress | None = None
    snapshots_sending: tuple[SnapshotProgress, ...] | None = None
    client_address: str
    pid: int | None = None
    level: int | None = None
    latest_level: int | None = None
    build: str | None = None
    tls_mode: str | None = None
    certificates: tuple[CertificateStatus, ...] | None = None
    archive: ArchiveStatus | None = None
    is_embedded: bool | None = None
    machine: MachineStatus | None = None
    findings: tuple[FindingStatus, ...] | None = None
    reachable: bool


class NodeReports(NamedTuple):
    """The nodes that were asked.

    Attributes:
        nodes: a report for each of them.
        members: the members of their cluster; none if no member has answered.
        statuses: the answers of the nodes that this machine reaches, by the address that was asked.
        errors: why this machine cannot reach a node, by its address.
    """

    nodes: list[NodeReport]
    members: Sequence[MemberStatus]
    statuses: dict[str, NodeStatus]
    errors: dict[str, str]


async def ask_nodes(
    servers: Sequence[str], access: Access, timeout_s: float, *, adds_members: bool
) -> NodeReports:
    """Asks each node for its status. A node that does not answer is asked through the others.

    Args:
        servers: client addresses.
        access: TLS and the login.
        timeout_s: how long to wait for each answer.
        adds_members: whether to ask the other members of their cluster too.
    """
    first = await ask_each(servers, timeout_s=timeout_s, access=access)
    check_admitted(first)
    answers = dict(zip(servers, first, strict=True))
    statuses = [status for status in statuses_in(first) if status is not None]
    members = best_informed(statuses).members if statuses else ()
    if adds_members:
        # A node that was given under another name, such as localhost, is not asked twice.
        known = {*servers, *(status.client_address for status in statuses), ""}
        others = [m.client_address for m in members if m.client_address not in known]
        more = await ask_each(others, timeout_s=timeout_s, access=access)
        answers |= zip(others, more, strict=True)
    for answer in answers.values():
        if isinstance(answer, AccessRefusedError | UncheckedLoginError):
            click.echo(f"quorate: warning: {answer}", err=True)
    found = {server: each for server, each in answers.items() if isinstance(each, NodeStatus)}
    try:
        common_cluster(found.values())
    except CommandFailure as mixture:  # the table helps to find the node that does not belong
        click.echo(f"quorate: warning: {mixture}", err=True)
    errors = {s: str(each) for s, each in answers.items() if isinstance(each, NoAnswerError)}
    unreachable = {m.id for s in found.values() for m in s.members if m.client_address in errors}
    forwarded = await ask_through([*found], sorted(unreachable), timeout_s=timeout_s, access=access)
    by_address = {status.client_address: status for status in forwarded} | found
    nodes = [_report(s, by_address.get(s), reachable=s in found) for s in answers]
    return NodeReports(nodes, members, found, errors)


def _report(server: str, status: NodeStatus | None, *, reachable: bool) -> NodeReport:
    if status is None:
        return NodeReport(client_address=server, reachable=False)
    status = msgspec.structs.replace(status, findings=findings_of(status))
    fields = [name for name in NodeReport.__struct_fields__ if name != "reachable"]
    return NodeReport(reachable=reachable, **{name: getattr(status, name) for name in fields})
