"""`INFO`: the state of a node in Redis's format, for tools that monitor Redis."""

from collections.abc import Set as AbstractSet

from quorate.node.commands.context import NodeContext
from quorate.node.monitoring.overview import NodeView
from quorate.node.parsing.definition import NodeFamily
from quorate.protocol.replies import Reply
from quorate.protocol.status import NodeStatus, SnapshotProgress, Statistics

INFORMATION = NodeFamily("server", "Information")

REDIS_VERSION = "7.2.0"
"""The release of Redis that the commands follow. Programs choose their features by it."""
_NOT_SERVING = {"role": "slave", "master_link_status": "down"}


@INFORMATION.command("INFO [section ...]", "loading stale @dangerous", "Information on this node.")
def info(context: NodeContext, *sections: bytes) -> Reply:
    node = context.node
    if node.info_reply is None or node.info_reply[0] != sections:
        text = _describe(
            context.view(),
            node.statistics,
            uptime_s=(context.now - node.level.started_at) // 1_000_000,
            memory_bytes=node.overview.info.measure_memory(),
            only={section.decode(errors="replace").lower() for section in sections},
        )
        node.info_reply = sections, text
    return node.info_reply[1]


def _describe(
    view: NodeView,
    statistics: Statistics,
    *,
    uptime_s: int,
    memory_bytes: int,
    only: AbstractSet[str],
) -> str:
    """Returns the text of the sections in `only` (lower case), or of all if that is empty."""
    status = view.status
    sections: dict[str, dict[str, int | str]] = {
        "Server": {
            "redis_version": REDIS_VERSION,
            "redis_mode": "standalone",
            "quorate_version": status.version,
            "process_id": status.pid,
            "run_id": status.data_id,
            "uptime_in_seconds": uptime_s,
            "uptime_in_days": uptime_s // 86_400,
            "client_address": status.client_address,
        },
        "Clients": {"connected_clients": status.connections, "blocked_clients": 0},
        "Memory": {
            "used_memory": memory_bytes,
            "used_memory_human": f"{memory_bytes / 2**20:.2f}M",
            "used_memory_rss": memory_bytes,
            "used_memory_dataset": view.data_bytes,
            "total_system_memory": status.memory_bytes,
            "maxmemory": view.max_memory,
            "maxmemory_policy": "noeviction",
        },
        "Stats": {
            "total_connections_received": statistics.connections,
            "total_commands_processed": statistics.commands,
            "disconnects_during_write": statistics.disconnects_during_write,
            "resent_writes": "may-execute-twice-without-session",
            "acl_access_denied_auth": statistics.denials["auth"],
            "acl_access_denied_cmd": statistics.denials["command"],
            "acl_access_denied_key": statistics.denials["key"],
        },
        "Persistence": _persistence(status),
        "Replication": {
            **(_NOT_SERVING if status.obstacle else {"role": "master"}),
            "connected_slaves": 0,
            "raft_role": status.role,
            "raft_term": status.term,
            "raft_leader": "" if status.leader is None else status.leader,
            "raft_commit_index": status.commit_index,
            "raft_last_applied": status.last_applied,
            "raft_state_bytes": status.raft_state_bytes,
        },
        "Keyspace": {
            f"db{number}": f"keys={keys},expires={expiring},avg_ttl={mean_ms}"
            for number, (keys, expiring, mean_ms) in enumerate(view.databases)
            if keys or number == 0
        },
    }
    lines: list[str] = []
    for title, fields in sections.items():
        if only and not only & {title.lower(), "all", "default", "everything"}:
            continue
        lines.append(f"# {title}")
        lines.extend(f"{name}:{value}" for name, value in fields.items())
        lines.append("")
    return "\r\n".join(lines)


def _persistence(status: NodeStatus) -> dict[str, int | str]:
    """Returns the fields that monitors of Redis read, and Quorate's own fields on snapshots."""
    fields: dict[str, int | str] = {
        "loading": int(status.snapshot_is_lost or status.snapshot_restoring is not None),
        "rdb_bgsave_in_progress": int(status.snapshot_taking is not None),
        "rdb_last_bgsave_status": "err" if status.snapshot_has_failed else "ok",
        "snapshot_index": status.snapshot_index,
        "snapshot_bytes": status.snapshot_bytes,
        "snapshot_age_ms": "" if status.snapshot_age_ms is None else status.snapshot_age_ms,
        "snapshot_is_lost": int(status.snapshot_is_lost),
    }
    for name, progress in (
        ("taking", status.snapshot_taking),
        ("receiving", status.snapshot_receiving),
        ("restoring", status.snapshot_restoring),
    ):
        fields[f"snapshot_{name}"] = "" if progress is None else _shown(progress)
    for progress in status.snapshots_sending:
        fields[f"snapshot_sending_to_{progress.to}"] = _shown(progress)
    return fields


def _shown(progress: SnapshotProgress) -> str:
    shown = f"index={progress.index},offset={progress.offset}"
    return shown if progress.size is None else f"{shown},size={progress.size}"
