"""`quorate status`: the state of each node."""

import asyncio
import sys
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime, timedelta
from typing import IO, NamedTuple

import click
import msgspec

from quorate.admin.errors import CommandFailure
from quorate.admin.survey import (
    ask_each,
    ask_through,
    best_informed,
    check_admitted,
    common_cluster,
    statuses_in,
)
from quorate.cli.common.cluster_options import cluster_options
from quorate.cli.common.default_servers import uses_default_servers
from quorate.cli.common.formatting import (
    Row,
    format_bytes,
    format_share,
    print_plain_table,
    print_rich_table,
)
from quorate.cli.common.parameters import answer_timeout_option
from quorate.cli.up.advice import advice_on_dead_nodes
from quorate.client.connection.access import Access
from quorate.client.connection.ask import (
    AccessRefusedError,
    NoAnswerError,
    UncheckedLoginError,
    leader_among,
)
from quorate.node.findings.catalogue import findings_of, summarize
from quorate.node.findings.definition import format_duration
from quorate.protocol.addresses import is_loopback, parse_address
from quorate.protocol.status import (
    ArchiveStatus,
    CertificateStatus,
    FindingStatus,
    MachineStatus,
    MemberStatus,
    NodeStatus,
    SnapshotProgress,
)
from quorate.runtime.net.local_ports import is_listening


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


@click.command()
@cluster_options
@answer_timeout_option
@click.option(
    "--json",
    "as_json",
    is_flag=True,
    help="Print a JSON list. If servers are given, it has only those nodes, in their order.",
)
@click.option(
    "--leader-pid",
    is_flag=True,
    help="Print only the process id of the leader, if it serves on a loopback address here.",
)
def status(
    *, servers: tuple[str, ...], access: Access, timeout: float, as_json: bool, leader_pid: bool
) -> None:
    """Shows the state of each node.

    That is its role, its term, how far its log is committed and applied, its snapshots, its
    archive, when its certificates expire, and what is wrong. The given nodes name the other
    members. The exit status is 1 if no node answers.
    """
    if as_json and leader_pid:
        raise click.UsageError("give either --json or --leader-pid")
    if not as_json and not leader_pid:
        show_status(servers, access, timeout)
        return
    seen = _ask(servers, access, timeout, adds_members=leader_pid or uses_default_servers())
    if as_json:
        click.echo(msgspec.json.format(msgspec.json.encode(seen.nodes)))
    _check_answered(seen)
    if leader_pid:
        click.echo(pid_of_leader(seen.statuses))


def show_status(servers: Sequence[str], access: Access, timeout_s: float) -> None:
    """Prints the state of these nodes and of the other members of their cluster.

    Raises:
        CommandFailure: none of them answers.
    """
    seen = _ask(servers, access, timeout_s, adds_members=True)
    if not uses_default_servers() or any(r.reachable for r in seen.nodes):
        _print_text(seen)
    _check_answered(seen)


def _ask(
    servers: Sequence[str], access: Access, timeout_s: float, *, adds_members: bool
) -> NodeReports:
    seen = asyncio.run(ask_nodes(servers, access, timeout_s, adds_members=adds_members))
    if not uses_default_servers() or not seen.members:
        return seen
    used = {member.client_address for member in seen.members}  # it may have fewer than three
    return seen._replace(nodes=[r for r in seen.nodes if r.id or r.client_address in used])


def _check_answered(seen: NodeReports) -> None:
    if not any(report.reachable for report in seen.nodes):
        raise CommandFailure("none of these nodes answers: run `quorate explain` to find out why")


def _print_text(seen: NodeReports) -> None:
    ids = {member.client_address: member.id for member in seen.members}
    reports = [msgspec.structs.replace(r, id=r.id or ids.get(r.client_address)) for r in seen.nodes]
    reports.sort(key=lambda report: (report.id is None, report.id))
    print_tables(reports, sys.stdout, is_terminal=sys.stdout.isatty())
    if classes := describe_class(reports):
        click.echo(f"\n{classes}")
    if builds := describe_builds(reports):
        click.echo(f"\n{builds}")
    if (advice := advice_on_level(reports)) is not None:
        click.echo(f"\n{advice}")
    found = summarize({r.id: r.findings for r in reports if r.id and r.findings is not None})
    lines = [each.line for each in found]
    if not any(report.is_embedded for report in reports):
        lines += advice_on_dead_nodes(seen.members, seen.errors)
    if lines:
        click.echo("".join(f"\n{line}" for line in lines))


def pid_of_leader(statuses: Mapping[str, NodeStatus]) -> int:
    """Returns a number that is safe to give to `kill`.

    A node behind a tunnel or in a container has a number that means another process here, perhaps
    another node. So the process has to own the port at which the leader has answered.

    Args:
        statuses: the answers of the nodes, by the address that was asked.
    """
    common_cluster(statuses.values())
    leader = leader_among(list(statuses.values()))
    if leader is None:
        raise CommandFailure("no leader answers: try again in a second, or run `quorate explain`")
    asked = next(address for address, each in statuses.items() if each is leader)
    if not is_loopback(asked) or not is_listening(leader.pid, parse_address(asked).port):
        raise CommandFailure(
            f"node {leader.id} leads at {asked}, but its process {leader.pid} may be on another "
            "machine, in a container or of another user: stop it where it runs"
        )
    return leader.pid


# ---------------------------------------------------------------------- the nodes

_HEADINGS = (
    "ID",
    "ROLE",
    "TERM",
    "COMMIT INDEX",
    "LAST APPLIED",
    "RAFT STATE BYTES",
    "CLIENT ADDRESS",
    "PID",
)


def _cells(report: NodeReport) -> list[str]:
    values = (
        report.id,
        _shown_role(report),
        report.term,
        report.commit_index,
        report.last_applied,
        report.raft_state_bytes,
        report.client_address,
        report.pid,
    )
    return ["-" if value is None else str(value) for value in values]


def _shown_role(report: NodeReport) -> str:
    if report.role is None:
        return "unreachable"
    return report.role if report.reachable else f"{report.role}, out of reach"


def describe_class(reports: Sequence[NodeReport]) -> str:
    """Returns a line on the class of embedded nodes and its versions; empty if there is none."""
    machines = {report.id: report.machine for report in reports if report.machine is not None}
    if not machines:
        return ""
    newest = max(machines.values(), key=lambda machine: machine.version)
    if not newest.version:
        return f"The class {newest.name} has no version in force yet."
    line = f"The class {newest.name} has version {newest.version} in force."
    if ahead := {
        n: m.latest_version for n, m in machines.items() if m.latest_version > newest.version
    }:
        runs = ", ".join(f"node {node} runs {version}" for node, version in ahead.items())
        return f"{line} It is raised when all members run the same later one: {runs}."
    return line


def describe_builds(reports: Sequence[NodeReport]) -> str:
    """Returns a line on which nodes run the compiled core; empty if none has answered."""
    nodes: dict[str, list[str]] = {}
    for report in reports:
        if report.build is not None:
            nodes.setdefault(report.build, []).append(str(report.id))
    parts = [f"{build} on node {', '.join(ids)}" for build, ids in nodes.items()]
    advice = " `make compile` in a clone makes it faster." if "interpreted" in nodes else ""
    return f"The core is {', and '.join(parts)}.{advice}" if parts else ""


# ---------------------------------------------------------------------- the level


def advice_on_level(reports: Sequence[NodeReport]) -> str | None:
    """Returns the next step of a partial upgrade. Once all nodes offer a level, a finding does."""
    # A node that has just started has not read the level yet.
    known = {r.id: (r.level or 1, r.latest_level or 1) for r in reports if r.last_applied}
    level = max((level for level, _ in known.values()), default=1)
    latest = max((latest for _, latest in known.values()), default=1)
    behind = ", ".join(str(node) for node, (_, its_latest) in known.items() if its_latest < latest)
    if level >= latest or not behind:
        return None
    return (
        f"The cluster has level {level}. To use what level {latest} adds, install the latest "
        f"release on node {behind}, then run `quorate member raise-level`."
    )


# ---------------------------------------------------------------------- snapshots

_SNAPSHOT_HEADINGS = ("ID", "SNAPSHOT INDEX", "SIZE", "AGE", "UNDER WAY")


def _snapshot_rows(report: NodeReport) -> list[list[str]]:
    """Makes a row for a node's newest snapshot, and one more for each further activity."""
    cells = [str(report.id), "-", "-", "-"]
    if report.snapshot_index:
        cells[1] = str(report.snapshot_index)
    if report.snapshot_bytes:
        cells[2] = format_bytes(report.snapshot_bytes)
    if report.snapshot_age_ms is not None:
        cells[3] = format_duration(report.snapshot_age_ms)
    first, *further = _snapshot_activities(report) or ["-"]
    return [[*cells, first], *(["", "", "", "", line] for line in further)]


def _snapshot_activities(report: NodeReport) -> list[str]:
    lines = []
    if report.snapshot_is_lost:
        lines.append("lost: waiting for one from the leader")
    if report.snapshot_has_failed:
        lines.append(f"{report.snapshot_refusal or 'no room on the disk'}: will try again")
    for verb, progress in (
        ("taking", report.snapshot_taking),
        ("receiving", report.snapshot_receiving),
        ("restoring", report.snapshot_restoring),
    ):
        if progress is not None:
            lines.append(f"{verb} {progress.index}: {format_progress(progress)}")
    lines += [
        f"sending {progress.index} to node {progress.to}: {format_progress(progress)}"
        for progress in report.snapshots_sending or ()
    ]
    return lines


def format_progress(progress: SnapshotProgress) -> str:
    if progress.size is None:
        return format_bytes(progress.offset)
    return format_share(progress.offset, progress.size)


# ---------------------------------------------------------------------- the archive

_ARCHIVE_HEADINGS = ("ID", "ARCHIVING", "RESTORABLE INDEX", "LAG", "ARCHIVE")


def _archive_row(report: NodeReport) -> list[str]:
    archive = report.archive
    if archive is None:
        return [str(report.id), "no", "-", "-", "-"]
    duty = "failing" if archive.trouble else "writing" if archive.is_writer else "standby"
    index = str(archive.restorable_index or "-")
    return [str(report.id), duty, index, format_duration(archive.lag_ms), archive.location]


# ---------------------------------------------------------------------- certificates

_CERTIFICATE_HEADINGS = ("ID", "TLS", "KIND", "EXPIRES", "SUBJECT")


def _certificate_rows(report: NodeReport) -> list[list[str]]:
    rows = [[each.kind, _format_expiry(each), each.subject] for each in report.certificates or ()]
    return [[str(report.id), str(report.tls_mode), *row] for row in rows or [["-", "-", "-"]]]


# ---------------------------------------------------------------------- all tables


def print_tables(
    reports: Sequence[NodeReport], file: IO[str], *, is_terminal: bool, width: int | None = None
) -> None:
    """Prints tables of the nodes, and of the snapshots, archives and certificates that they have.

    Args:
        reports: one report for each node.
        file: where to print them.
        is_terminal: whether to lay them out for a terminal, or plainly for other programs.
        width: the width of the terminal in columns; None to ask the terminal.
    """
    nodes = [_cells(report) for report in reports]
    styles = {"leader": "bold green", None: "red"}
    node_styles = {
        position: styles[report.role]
        for position, report in enumerate(reports)
        if report.role in styles
    }
    answered = [report for report in reports if report.role is not None]
    snapshots = [row for report in answered for row in _snapshot_rows(report)]
    tables: list[tuple[Row, list[list[str]], dict[int, str]]] = [(_HEADINGS, nodes, node_styles)]
    if any(report.snapshot_index or _snapshot_activities(report) for report in answered):
        tables.append((_SNAPSHOT_HEADINGS, snapshots, {}))
    if any(report.archive for report in answered):
        tables.append((_ARCHIVE_HEADINGS, [_archive_row(report) for report in answered], {}))
    if any(report.certificates for report in answered):
        certificates = [row for report in answered for row in _certificate_rows(report)]
        tables.append((_CERTIFICATE_HEADINGS, certificates, {}))
    for position, (headings, rows, row_styles) in enumerate(tables):
        if position:
            click.echo(file=file)
        if is_terminal:
            print_rich_table(headings, rows, row_styles, file, width)
        else:
            print_plain_table(headings, rows, file)


def _format_expiry(certificate: CertificateStatus) -> str:
    """Formats the end of the validity, such as `2030-01-31 (in 12 d)`."""
    end = datetime.fromtimestamp(0, UTC) + timedelta(milliseconds=certificate.expires_ms)
    now = datetime.now(UTC)
    return f"{end:%Y-%m-%d} ({'expired' if end <= now else f'in {(end - now).days} d'})"
