"""`quorate status`: queries each node, and prints the results as tables or JSON."""

import asyncio
import sys
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime, timedelta
from typing import IO, NamedTuple

import click
import msgspec

from quorate.admin.errors import CommandFailure
from quorate.admin.survey import (
    NoStatus,
    ask_each,
    ask_through,
    best_informed,
    check_admitted,
    common_cluster,
    statuses_in,
)
from quorate.cli.common.cluster_options import cluster_options, uses_default_servers
from quorate.cli.common.parameters import answer_timeout_option
from quorate.cli.common.terminal import (
    Row,
    format_bytes,
    format_share,
    print_plain_table,
    print_rich_table,
)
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
from quorate.node.findings.load import LOAD, format_lag, lagging_members
from quorate.protocol.addresses import is_loopback, parse_address
from quorate.protocol.status import (
    CertificateStatus,
    MemberStatus,
    NodeStatus,
    SnapshotProgress,
)
from quorate.runtime.net.local_ports import is_listening

_JSON_FIELDS = """
id role term commit_index last_applied raft_state_bytes snapshot_index snapshot_bytes
snapshot_age_ms snapshot_is_lost snapshot_has_failed snapshot_refusal snapshot_taking
snapshot_receiving snapshot_restoring snapshots_sending client_address pid level latest_level build
tls_mode certificates archive is_embedded machine findings preference starved_percent
throttled_percent overload_rejections
"""
"""The fields of `NodeStatus` that `--json` prints."""


class AskedNode(NamedTuple):
    """One line of the table of nodes."""

    client_address: str
    """The address that the node reports or, if it did not answer, the address that was tried."""
    id: int | None = None
    """The node's id, taken from the member list if the node did not answer."""
    status: NodeStatus | None = None
    is_reachable: bool = False
    """Whether the node answered directly. If not, another node may have relayed its status."""


class _Answers(NamedTuple):
    nodes: list[AskedNode]
    members: Sequence[MemberStatus]
    """The cluster's members; empty if no member answered."""
    statuses: dict[str, NodeStatus]
    """The statuses of the directly reachable nodes, by the address that was queried."""
    errors: dict[str, NoStatus]
    """Why this machine cannot reach a node, by its address."""


@click.command()
@cluster_options
@answer_timeout_option
@click.option(
    "--json",
    "as_json",
    is_flag=True,
    help="Print a JSON list. If you specify servers, the list contains only those nodes, in the "
    "same order.",
)
@click.option(
    "--leader-pid",
    is_flag=True,
    help="Print only the leader's process id. The leader must be serving on a loopback address of "
    "this machine.",
)
def status(
    *, servers: tuple[str, ...], access: Access, timeout: float, as_json: bool, leader_pid: bool
) -> None:
    """Shows the state of each node.

    The output includes each node's role, term, commit and applied indexes, snapshots, archive,
    certificate expiry dates, and any problems. If nodes are slow or overloaded, it also includes
    their apply lag and rejected requests. The other members are discovered through the given nodes.
    The exit status is 1 if no node answers.
    """
    if as_json and leader_pid:
        raise click.UsageError("give either --json or --leader-pid")
    if not as_json and not leader_pid:
        show_status(servers, access, timeout)
        return
    adds_members = leader_pid or uses_default_servers()
    seen = asyncio.run(_ask(servers, access, timeout, adds_members=adds_members))
    if as_json:
        lags = _apply_lags([node.status for node in seen.nodes if node.status is not None])
        nodes = [_as_json(node, lags) for node in seen.nodes]
        click.echo(msgspec.json.format(msgspec.json.encode(nodes)))
    _check_answered(seen)
    if leader_pid:
        click.echo(pid_of_leader(seen.statuses))


def show_status(servers: Sequence[str], access: Access, timeout_s: float) -> None:
    """Prints the state of these nodes and of the other members of their cluster.

    Raises:
        CommandFailure: none of them answers.
    """
    seen = asyncio.run(_ask(servers, access, timeout_s, adds_members=True))
    if not uses_default_servers() or seen.statuses:
        _print_text(seen)
    _check_answered(seen)


async def _ask(
    servers: Sequence[str], access: Access, timeout_s: float, *, adds_members: bool
) -> _Answers:
    """Asks each node for its status; with `adds_members`, also the other members of their cluster.

    A node that does not answer is asked through the others.
    """
    first = await ask_each(servers, timeout_s=timeout_s, access=access)
    check_admitted(first)
    answers = dict(zip(servers, first, strict=True))
    statuses = [status for status in statuses_in(first) if status is not None]
    members = best_informed(statuses).members if statuses else ()
    if adds_members:
        # A node that was given under another name, such as localhost, is not asked twice.
        asked = {*servers, *(status.client_address for status in statuses), ""}
        others = [m.client_address for m in members if m.client_address not in asked]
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
    errors = {s: NoStatus.from_error(e) for s, e in answers.items() if isinstance(e, NoAnswerError)}
    unreachable = {m.id for s in found.values() for m in s.members if m.client_address in errors}
    forwarded = await ask_through([*found], sorted(unreachable), timeout_s=timeout_s, access=access)
    by_address = {status.client_address: status for status in forwarded} | found
    ids = {member.client_address: member.id for member in members}
    nodes = []
    for server in answers:
        if (known := by_address.get(server)) is not None:
            nodes.append(AskedNode(known.client_address, known.id, known, server in found))
        # The cluster may have fewer nodes than there are default addresses.
        elif server in ids or not members or not uses_default_servers():
            nodes.append(AskedNode(server, ids.get(server)))
    return _Answers(nodes, members, found, errors)


def _as_json(node: AskedNode, lags: Mapping[int, int]) -> dict[str, object]:
    fields: dict[str, object] = dict.fromkeys(_JSON_FIELDS.split())
    if node.status is not None:
        fields = {name: getattr(node.status, name) for name in fields}
        fields["findings"] = findings_of(node.status)
    fields["apply_lag_ms"] = None if node.status is None else lags.get(node.status.id)
    return fields | {"client_address": node.client_address, "reachable": node.is_reachable}


def _check_answered(seen: _Answers) -> None:
    if not seen.statuses:
        raise CommandFailure("none of these nodes answers: run `quorate explain` to find out why")


def _print_text(seen: _Answers) -> None:
    nodes = sorted(seen.nodes, key=lambda node: (node.id is None, node.id))
    statuses = [node.status for node in nodes if node.status is not None]
    print_tables(nodes, sys.stdout, is_terminal=sys.stdout.isatty())
    lines = [each.line for each in summarize({s.id: findings_of(s) for s in statuses})]
    if not any(each.is_embedded for each in statuses):
        lines += advice_on_dead_nodes(seen.members, seen.errors)
    notes = (_describe_class(statuses), describe_builds(statuses), advice_on_level(statuses))
    for paragraph in filter(None, (_describe_preference(statuses), *notes, "\n".join(lines))):
        click.echo(f"\n{paragraph}")


def pid_of_leader(statuses: Mapping[str, NodeStatus]) -> int:
    """Returns the leader's PID, after checking that it is safe to pass to `kill`.

    If the node is behind a tunnel or in a container, its PID refers to a different process on this
    machine, possibly another node. So the process must own the port on which the leader answered.

    Args:
        statuses: the nodes' statuses, by the address that was queried.
    """
    common_cluster(statuses.values())
    leader = leader_among(list(statuses.values()))
    if leader is None:
        raise CommandFailure("no leader answers: try again in a second, or run `quorate explain`")
    asked = next(address for address, each in statuses.items() if each is leader)
    if not is_loopback(asked) or not is_listening(leader.pid, parse_address(asked).port):
        raise CommandFailure(
            f"node {leader.id} leads at {asked}, but its process {leader.pid} may be on another "
            "machine, in a container or owned by another user: stop it where it runs"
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


def _cells(asked: AskedNode) -> list[str]:
    node = asked.status
    if node is None:
        return [str(asked.id or "-"), "unreachable", "-", "-", "-", "-", asked.client_address, "-"]
    role = node.role if asked.is_reachable else f"{node.role}, out of reach"
    log = (node.term, node.commit_index, node.last_applied, node.raft_state_bytes)
    return [str(value) for value in (node.id, role, *log, node.client_address, node.pid)]


def _describe_preference(statuses: Sequence[NodeStatus]) -> str:
    """Returns a line on the members that should lead; empty if none is preferred."""
    preference = best_informed(statuses).preference if statuses else None
    if preference is None:
        return ""
    line = f"Node {' or '.join(map(str, preference.nodes))} is preferred as the leader"
    return f"{line}: {preference.obstacle}." if preference.obstacle else f"{line}."


def _describe_class(statuses: Sequence[NodeStatus]) -> str:
    """Returns a line on the class of embedded nodes and its versions; empty if there is none."""
    machines = {node.id: node.machine for node in statuses if node.machine is not None}
    if not machines:
        return ""
    newest = max(machines.values(), key=lambda machine: machine.version)
    if not newest.version:
        return f"The class {newest.name} has no active version yet."
    line = f"The class {newest.name} is at version {newest.version}."
    if ahead := {
        n: m.latest_version for n, m in machines.items() if m.latest_version > newest.version
    }:
        runs = ", ".join(f"node {node} runs {version}" for node, version in ahead.items())
        return f"{line} It is upgraded once all members run the same newer version: {runs}."
    return line


def describe_builds(statuses: Sequence[NodeStatus]) -> str:
    """Returns a line on which nodes run the compiled core; empty if none has answered."""
    nodes: dict[str, list[str]] = {}
    for node in statuses:
        nodes.setdefault(node.build, []).append(str(node.id))
    parts = [f"{build} on node {', '.join(ids)}" for build, ids in nodes.items()]
    advice = " Install with QUORATE_COMPILE=1 to make it faster." if "interpreted" in nodes else ""
    return f"The core is {', and '.join(parts)}.{advice}" if parts else ""


# ---------------------------------------------------------------------- the level


def advice_on_level(statuses: Sequence[NodeStatus]) -> str | None:
    """Returns the next step of a partial upgrade.

    Once all nodes offer the new level, this returns None, because a finding gives the advice.
    """
    # A node that has just started has not read the level yet.
    known = {s.id: (s.level, s.latest_level) for s in statuses if s.last_applied}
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

_SNAPSHOT_HEADINGS = ("ID", "SNAPSHOT INDEX", "SIZE", "AGE", "IN PROGRESS")


def _snapshot_rows(node: NodeStatus) -> list[list[str]]:
    """Makes a row for a node's newest snapshot, and one more for each further activity."""
    cells = [str(node.id), "-", "-", "-"]
    if node.snapshot_index:
        cells[1] = str(node.snapshot_index)
    if node.snapshot_bytes:
        cells[2] = format_bytes(node.snapshot_bytes)
    if node.snapshot_age_ms is not None:
        cells[3] = format_duration(node.snapshot_age_ms)
    first, *further = _snapshot_activities(node) or ["-"]
    return [[*cells, first], *(["", "", "", "", line] for line in further)]


def _snapshot_activities(node: NodeStatus) -> list[str]:
    lines = []
    if node.snapshot_is_lost:
        lines.append("lost: waiting for one from the leader")
    if node.snapshot_has_failed:
        lines.append(f"{node.snapshot_refusal or 'not enough disk space'}: will try again")
    for verb, progress in (
        ("taking", node.snapshot_taking),
        ("receiving", node.snapshot_receiving),
        ("restoring", node.snapshot_restoring),
    ):
        if progress is not None:
            lines.append(f"{verb} {progress.index}: {format_progress(progress)}")
    lines += [
        f"sending {progress.index} to node {progress.to}: {format_progress(progress)}"
        for progress in node.snapshots_sending
    ]
    return lines


def format_progress(progress: SnapshotProgress) -> str:
    if progress.size is None:
        return format_bytes(progress.offset)
    return format_share(progress.offset, progress.size)


# ---------------------------------------------------------------------- the archive

_ARCHIVE_HEADINGS = ("ID", "ARCHIVING", "RESTORABLE INDEX", "LAG", "ARCHIVE")


def _archive_row(node: NodeStatus) -> list[str]:
    archive = node.archive
    if archive is None:
        return [str(node.id), "no", "-", "-", "-"]
    duty = "failing" if archive.trouble else "writing" if archive.is_writer else "standby"
    index = str(archive.restorable_index or "-")
    return [str(node.id), duty, index, format_duration(archive.lag_ms), archive.location]


# ---------------------------------------------------------------------- certificates

_CERTIFICATE_HEADINGS = ("ID", "TLS", "KIND", "EXPIRES", "SUBJECT")


def _certificate_rows(node: NodeStatus) -> list[list[str]]:
    rows = [[each.kind, _format_expiry(each), each.subject] for each in node.certificates]
    return [[str(node.id), node.tls_mode, *row] for row in rows or [["-", "-", "-"]]]


def _format_expiry(certificate: CertificateStatus) -> str:
    """Formats a certificate's expiry date, such as `2030-01-31 (in 12 d)`."""
    end = datetime.fromtimestamp(0, UTC) + timedelta(milliseconds=certificate.expires_ms)
    now = datetime.now(UTC)
    return f"{end:%Y-%m-%d} ({'expired' if end <= now else f'in {(end - now).days} d'})"


# ---------------------------------------------------------------------- load

_LOAD_HEADINGS = ("ID", "APPLY LAG", "WAITING FOR CPU", "THROTTLING WRITES", "REJECTED REQUESTS")


def _apply_lags(statuses: Sequence[NodeStatus]) -> dict[int, int]:
    """Returns the known apply lags in milliseconds, by node id. Only the leader knows any."""
    leader = leader_among(statuses)
    if leader is None:
        return {}
    lags = {each.id: each.apply_lag_ms for each in leader.members if each.apply_lag_ms is not None}
    return lags | {leader.id: 0}


def _reports_load(node: NodeStatus) -> bool:
    names = {each.name for each in node.findings}
    return bool(lagging_members(node)) or any(each.name in names for each in LOAD.findings)


def _load_row(node: NodeStatus, lags: Mapping[int, int]) -> list[str]:
    cells = [str(node.id), format_lag(lags[node.id]) if node.id in lags else "-"]
    throttled = f"{node.throttled_percent}%" if node.role == "leader" else "-"
    return [*cells, f"{node.starved_percent}%", throttled, str(node.overload_rejections)]


# ---------------------------------------------------------------------- all tables


def print_tables(
    asked: Sequence[AskedNode], file: IO[str], *, is_terminal: bool, width: int | None = None
) -> None:
    """Prints tables of the nodes, and of their snapshots, archives, certificates and load.

    Args:
        is_terminal: whether to lay them out for a terminal, or plainly for other programs.
        width: in columns; None to ask the terminal.
    """
    nodes = [_cells(each) for each in asked]
    node_styles = {
        position: "red" if each.status is None else "bold green"
        for position, each in enumerate(asked)
        if each.status is None or each.status.role == "leader"
    }
    answered = [each.status for each in asked if each.status is not None]
    snapshots = [row for node in answered for row in _snapshot_rows(node)]
    tables: list[tuple[Row, list[list[str]], dict[int, str]]] = [(_HEADINGS, nodes, node_styles)]
    if any(node.snapshot_index or _snapshot_activities(node) for node in answered):
        tables.append((_SNAPSHOT_HEADINGS, snapshots, {}))
    if any(node.archive for node in answered):
        tables.append((_ARCHIVE_HEADINGS, [_archive_row(node) for node in answered], {}))
    if any(node.certificates for node in answered):
        certificates = [row for node in answered for row in _certificate_rows(node)]
        tables.append((_CERTIFICATE_HEADINGS, certificates, {}))
    if any(map(_reports_load, answered)):
        lags = _apply_lags(answered)
        tables.append((_LOAD_HEADINGS, [_load_row(node, lags) for node in answered], {}))
    for position, (headings, rows, row_styles) in enumerate(tables):
        if position:
            click.echo(file=file)
        if is_terminal:
            print_rich_table(headings, rows, row_styles, file, width)
        else:
            print_plain_table(headings, rows, file)
