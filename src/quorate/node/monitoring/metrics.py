"""Defines all metrics, and formats them for `QUORATE.METRICS` in Prometheus text format 0.0.4.

A metric may name an `INFO` field, so that one definition serves both commands.
"""

from collections.abc import Callable, Iterator, Mapping
from typing import NamedTuple

from quorate.kv.data.events.subscribers import CHANNEL, PATTERN, SHARD_CHANNEL
from quorate.node.findings.catalogue import FINDINGS
from quorate.node.findings.cluster import member_of
from quorate.node.monitoring.histogram import Histogram
from quorate.node.monitoring.overview import NodeView
from quorate.node.monitoring.sources import Sources
from quorate.protocol.status import MemberStatus, NodeStatus

Value = float | Histogram
Samples = Value | Mapping[tuple[str | int, ...], Value] | None
"""A single value, or a mapping from label values to values; None if there is nothing to report."""
_ROLES = ("follower", "pre-candidate", "candidate", "leader")
_ESCAPES = str.maketrans({"\\": "\\\\", '"': '\\"', "\n": "\\n"})


class Metric(NamedTuple):
    signature: str
    """The metric's name and label names, as in `name{one,other}`."""
    meaning: str
    read: Callable[[Sources], Samples]
    info: str = ""
    """The `INFO` section and field that also show the value, as in `stats.expired_keys`."""

    @property
    def name(self) -> str:
        return self.signature.partition("{")[0]

    @property
    def labels(self) -> tuple[str, ...]:
        return tuple(self.signature.partition("{")[2].rstrip("}").replace(",", " ").split())

    @property
    def kind(self) -> str:
        """The Prometheus metric type, derived from the name's suffix."""
        if self.name.endswith("_total"):
            return "counter"
        return "histogram" if self.name.endswith("_duration_seconds") else "gauge"


def _followers(status: NodeStatus) -> list[MemberStatus]:
    return [member for member in status.members if member.match_index is not None]


def _by_database(view: NodeView, column: int) -> Samples:
    return {(n,): counts[column] for n, counts in enumerate(view.databases) if counts[0] or n == 0}


def _seconds(milliseconds: int | None) -> float | None:
    return None if milliseconds is None else milliseconds / 1000


def _expiries(status: NodeStatus) -> Samples:
    """Returns when each certificate expires; the latest time, if several share a name."""
    by_end = sorted(status.certificates, key=lambda each: each.expires_ms)
    return {(each.kind, each.subject): each.expires_ms // 1000 for each in by_end}


def _processor_s(node: Sources) -> float | None:
    times = node.info.measure_processor_times()
    return times["user"] + times["sys"] if times else None


def _findings(status: NodeStatus) -> Samples:
    present = {each.name for each in status.findings}
    return {(each.name, each.severity): each.name in present for each in FINDINGS}


def _member_findings(status: NodeStatus) -> Samples:
    about = ((each.name, member_of(each)) for each in status.findings)
    return {(name, member): 1 for name, member in about if member is not None}


METRICS = (
    Metric(
        "quorate_finding{name,severity}",
        "1 while this node reports the named finding, otherwise 0.",
        lambda node: _findings(node.status),
    ),
    Metric(
        "quorate_member_finding{name,member}",
        "1 while this node reports the named finding about another member, otherwise absent.",
        lambda node: _member_findings(node.status),
    ),
    # ------------------------------------------------------------------ commands and clients
    Metric(
        "quorate_commands_total",
        "Commands that clients have sent to this node, including rejected ones.",
        lambda node: node.meter.client_traffic.commands,
        info="stats.total_commands_processed",
    ),
    Metric(
        "quorate_command_duration_seconds{command}",
        "Time from the arrival of an accepted command to its reply, including replication.",
        lambda node: {(name,): each for name, each in node.meter.by_command().items()},
    ),
    Metric(
        "quorate_errors_total{code}",
        "Error replies by code (their first word). After UNKNOWN, a write may have been executed.",
        lambda node: {(code,): n for code, n in node.meter.answers.errors.by_known_code().items()},
    ),
    Metric(
        "quorate_inner_commands_total{command}",
        "Commands inside the requests of the proxy and Quorate's clients, including rejected ones.",
        lambda node: {(name,): n for name, n in node.meter.answers.inner.by_command().items()},
    ),
    Metric(
        "quorate_inner_errors_total{code}",
        "Errors inside the replies to those requests, which quorate_errors_total omits.",
        lambda node: {
            (code,): n for code, n in node.meter.answers.inner.errors.by_known_code().items()
        },
    ),
    Metric(
        "quorate_limit_refusals_total{limit}",
        "Commands rejected because of a limit, including those in transactions and scripts.",
        lambda node: {(limit,): n for limit, n in node.meter.refusals.by_limit.items()},
    ),
    Metric(
        "quorate_overload_rejections_total",
        "Requests that this node rejected because of overload. Each proxy counts its own.",
        lambda node: node.meter.refusals.overload_total,
    ),
    Metric(
        "quorate_slow_commands_total",
        "Entries that were added to the slow log.",
        lambda node: node.meter.slow_log.added,
    ),
    Metric(
        "quorate_connected_clients",
        "Open client connections.",
        lambda node: node.status.connections,
        info="clients.connected_clients",
    ),
    Metric(
        "quorate_tracking_clients",
        "Connections with CLIENT TRACKING.",
        lambda node: node.tracking.clients,
        info="clients.tracking_clients",
    ),
    Metric(
        "quorate_tracking_keys",
        "Tracked keys, which clients may have cached.",
        lambda node: node.tracking.keys,
        info="stats.tracking_total_keys",
    ),
    Metric(
        "quorate_tracking_items",
        "Tracked (key, client) pairs.",
        lambda node: node.tracking.items,
        info="stats.tracking_total_items",
    ),
    Metric(
        "quorate_tracking_bytes",
        "Memory used by the table of tracked keys.",
        lambda node: node.tracking.table_bytes,
    ),
    Metric(
        "quorate_tracking_prefixes",
        "Prefixes that clients track in broadcast mode.",
        lambda node: node.tracking.prefixes,
        info="stats.tracking_total_prefixes",
    ),
    Metric(
        "quorate_monitors",
        "Clients that have sent MONITOR. They slow the node down.",
        lambda node: node.meter.monitors.count,
    ),
    Metric(
        "quorate_connections_total",
        "Connections that clients have made.",
        lambda node: node.statistics.connections,
        info="stats.total_connections_received",
    ),
    Metric(
        "quorate_refused_connections_total",
        "Connections rejected because of the connection limit.",
        lambda node: node.statistics.refused_connections,
        info="stats.rejected_connections",
    ),
    Metric(
        "quorate_evicted_clients_total",
        "Clients that were disconnected because they took up memory and made no progress.",
        lambda node: node.statistics.evicted_clients,
        info="stats.evicted_clients",
    ),
    Metric(
        "quorate_subscribers",
        "Clients of this node that have a subscription.",
        lambda node: node.meter.subscriptions.clients,
        info="clients.pubsub_clients",
    ),
    Metric(
        "quorate_subscribed_channels",
        "Channels that have a subscriber on this node.",
        lambda node: node.meter.subscriptions.topics[CHANNEL],
        info="stats.pubsub_channels",
    ),
    Metric(
        "quorate_subscribed_patterns",
        "Patterns that have a subscriber on this node.",
        lambda node: node.meter.subscriptions.topics[PATTERN],
        info="stats.pubsub_patterns",
    ),
    Metric(
        "quorate_subscribed_shard_channels",
        "Shard channels that have a subscriber on this node.",
        lambda node: node.meter.subscriptions.topics[SHARD_CHANNEL],
        info="stats.pubsubshard_channels",
    ),
    Metric(
        "quorate_delivered_messages_total",
        "Messages that were queued for subscribers of this node, counted once per subscriber.",
        lambda node: node.meter.subscriptions.messages,
    ),
    Metric(
        "quorate_closed_subscribers_total",
        "Subscribers that this node disconnected because they might have missed messages.",
        lambda node: node.meter.subscriptions.closed,
    ),
    Metric(
        "quorate_push_overflows_total",
        "Clients that were disconnected because they were too far behind in reading messages.",
        lambda node: node.statistics.push_overflows,
        info="stats.client_output_buffer_limit_disconnections",
    ),
    Metric(
        "quorate_blocked_clients",
        "Clients that wait for an element in a blocking command.",
        lambda node: node.blocked.clients,
        info="clients.blocked_clients",
    ),
    Metric(
        "quorate_blocked_attempts_total",
        "Writes that this node submitted to try to get an element for a blocked client.",
        lambda node: node.statistics.attempts,
        info="stats.blocked_attempts",
    ),
    Metric(
        "quorate_put_back_elements_total",
        "Elements that were popped for a closed connection, and put back.",
        lambda node: node.statistics.put_back_elements,
        info="stats.put_back_elements",
    ),
    Metric(
        "quorate_put_back_failures_total",
        "Pops for a closed connection whose elements may be lost. The log names their keys.",
        lambda node: node.statistics.failed_put_backs,
        info="stats.put_back_failures",
    ),
    Metric(
        "quorate_disconnects_during_write_total",
        "Connections closed before the reply to a write without a session. Clients may retry it.",
        lambda node: node.statistics.disconnects_during_write,
        info="stats.disconnects_during_write",
    ),
    Metric(
        "quorate_cross_slot_commands_total",
        "Plain commands with keys in several slots, counted with --cluster-enabled.",
        lambda node: node.statistics.cross_slot_commands,
        info="stats.cross_slot_commands",
    ),
    Metric(
        "quorate_access_denied_total{reason}",
        "Rejected logins (auth), commands (command), keys (key) and channels (channel).",
        lambda node: {
            (why,): node.statistics.denials[why] for why in ("auth", "command", "key", "channel")
        },
    ),
    Metric(
        "quorate_client_received_bytes_total",
        "Bytes that clients have sent.",
        lambda node: node.meter.client_traffic.input_bytes,
    ),
    Metric(
        "quorate_client_sent_bytes_total",
        "Bytes that were sent to clients.",
        lambda node: node.meter.client_traffic.output_bytes,
    ),
    Metric(
        "quorate_sessions",
        "Open sessions in the cluster, including each node's own session for plain writes.",
        lambda node: node.sessions,
    ),
    # ------------------------------------------------------------------ Raft
    Metric(
        "quorate_raft_role{role}",
        "1 for the current role, 0 for the others: follower, pre-candidate, candidate, leader.",
        lambda node: {(role,): role == node.status.role for role in _ROLES},
    ),
    Metric(
        "quorate_raft_has_leader",
        "1 if this node knows a leader. Without one it can neither read nor write.",
        lambda node: node.status.leader is not None,
    ),
    Metric(
        "quorate_raft_term",
        "The current term, which grows with each election.",
        lambda node: node.status.term,
        info="replication.raft_term",
    ),
    Metric(
        "quorate_raft_leader_changes_total",
        "Terms in which this node has seen a leader, including the first since it started.",
        lambda node: node.meter.leader_changes,
    ),
    Metric(
        "quorate_raft_last_index",
        "Index of the last entry in this node's log.",
        lambda node: node.status.last_index,
    ),
    Metric(
        "quorate_raft_commit_index",
        "Index of the last entry that this node knows to be committed.",
        lambda node: node.status.commit_index,
        info="replication.raft_commit_index",
    ),
    Metric(
        "quorate_raft_applied_index",
        "Index of the last entry that this node has applied to its data.",
        lambda node: node.status.last_applied,
        info="replication.raft_last_applied",
    ),
    Metric(
        "quorate_raft_members{kind}",
        "Cluster members, by kind: voter or learner.",
        lambda node: {
            ("voter",): sum(member.votes for member in node.status.members),
            ("learner",): sum(not member.votes for member in node.status.members),
        },
    ),
    Metric(
        "quorate_raft_link_up{member}",
        "1 if this node has a connection to that member.",
        lambda node: {(link.to,): link.is_up for link in node.status.links},
    ),
    Metric(
        "quorate_raft_follower_lag_entries{member}",
        "On the leader: committed entries that a follower has not acknowledged.",
        lambda node: {
            (each.id,): max(0, node.status.commit_index - (each.match_index or 0))
            for each in _followers(node.status)
        },
    ),
    Metric(
        "quorate_raft_follower_apply_lag_seconds{member}",
        "On the leader: how long ago it applied the first entry that a follower has not applied.",
        lambda node: {
            (each.id,): (each.apply_lag_ms or 0) / 1000 for each in _followers(node.status)
        },
    ),
    Metric(
        "quorate_writes_throttled_ratio",
        "Share of the last 10 s in which this node slowed writes down for a lagging majority.",
        lambda node: node.status.throttled_percent / 100,
    ),
    Metric(
        "quorate_raft_follower_in_touch{member}",
        "On the leader: 1 if a follower has answered within an election timeout.",
        lambda node: {(each.id,): bool(each.is_in_touch) for each in _followers(node.status)},
    ),
    Metric(
        "quorate_peer_received_bytes_total",
        "Bytes that other nodes have sent.",
        lambda node: node.meter.peer_traffic.input_bytes,
        info="stats.total_net_repl_input_bytes",
    ),
    Metric(
        "quorate_peer_sent_bytes_total",
        "Bytes that were sent to other nodes.",
        lambda node: node.meter.peer_traffic.output_bytes,
        info="stats.total_net_repl_output_bytes",
    ),
    # ------------------------------------------------------------------ disk and snapshots
    Metric(
        "quorate_log_sync_duration_seconds",
        "Time to write and fsync this node's log. One write can contain many commands.",
        lambda node: node.meter.disk.durations,
    ),
    Metric(
        "quorate_log_written_bytes_total",
        "Bytes of the entries that this node has written to its log.",
        lambda node: node.meter.disk.written_bytes,
    ),
    Metric(
        "quorate_log_size_bytes",
        "Size of the log. Each snapshot shortens it; see --max-raft-state.",
        lambda node: node.status.raft_state_bytes,
        info="replication.raft_state_bytes",
    ),
    Metric(
        "quorate_disk_free_bytes",
        "Free space on the file system of the data directory.",
        lambda node: node.status.disk.free_bytes,
    ),
    Metric(
        "quorate_snapshots_total",
        "Snapshots that this node has taken.",
        lambda node: node.taker.completed,
        info="persistence.rdb_saves",
    ),
    Metric(
        "quorate_snapshot_failed",
        "1 if the last snapshot failed, usually for lack of disk space. The node retries.",
        lambda node: node.status.snapshot_has_failed,
    ),
    Metric(
        "quorate_snapshot_in_progress{activity}",
        "Snapshots that this node is taking, sending, receiving or restoring.",
        lambda node: {
            ("taking",): node.status.snapshot_taking is not None,
            ("sending",): len(node.status.snapshots_sending),
            ("receiving",): node.status.snapshot_receiving is not None,
            ("restoring",): node.status.snapshot_restoring is not None,
        },
    ),
    Metric(
        "quorate_snapshot_lost",
        "1 if this node cannot read its snapshot, and waits for one from the leader.",
        lambda node: node.status.snapshot_is_lost,
    ),
    Metric(
        "quorate_snapshot_size_bytes",
        "Size of the newest snapshot; 0 without one.",
        lambda node: node.status.snapshot_bytes,
    ),
    Metric(
        "quorate_snapshot_age_seconds",
        "Age of the newest snapshot relative to the current data; absent without a snapshot.",
        lambda node: _seconds(node.status.snapshot_age_ms),
    ),
    Metric(
        "quorate_archive_lag_seconds",
        "With --archive: age of the oldest write that may not be archived yet.",
        lambda node: _seconds(None if node.status.archive is None else node.status.archive.lag_ms),
    ),
    Metric(
        "quorate_archive_failed",
        "With --archive: 1 if this node cannot read or write the archive. The node retries.",
        lambda node: None if node.status.archive is None else bool(node.status.archive.trouble),
    ),
    # ------------------------------------------------------------------ memory and keys
    Metric(
        "process_resident_memory_bytes",
        "Resident memory (RSS) of the process.",
        lambda node: node.status.resident_bytes,
    ),
    Metric(
        "quorate_data_bytes",
        "Computed memory usage of all keys and values, which maxmemory limits.",
        lambda node: node.status.data_bytes,
    ),
    Metric(
        "quorate_maxmemory_bytes",
        "The maxmemory setting; 0 for no limit.",
        lambda node: node.status.max_memory,
    ),
    Metric(
        "quorate_keys{db}",
        "Keys in database 0, and in every other database that is not empty.",
        lambda node: _by_database(node.view, 0),
    ),
    Metric(
        "quorate_expiring_keys{db}",
        "Keys with a time to live.",
        lambda node: _by_database(node.view, 1),
    ),
    Metric(
        "quorate_keyspace_hits_total",
        "Keys found by reads on this node, excluding transactions and scripts.",
        lambda node: node.meter.keys.hits,
        info="stats.keyspace_hits",
    ),
    Metric(
        "quorate_keyspace_misses_total",
        "Keys not found by reads on this node, excluding transactions and scripts.",
        lambda node: node.meter.keys.misses,
        info="stats.keyspace_misses",
    ),
    Metric(
        "quorate_expired_keys_total",
        "Expired keys that this node has freed.",
        lambda node: node.meter.keys.expired,
        info="stats.expired_keys",
    ),
    Metric(
        "quorate_expired_fields_total",
        "Expired hash fields that this node has freed.",
        lambda node: node.meter.keys.expired_fields,
        info="stats.expired_subkeys",
    ),
    Metric(
        "quorate_evicted_keys_total",
        "Keys that were evicted at maxmemory. Every node evicts the same keys.",
        lambda node: node.meter.keys.evicted,
        info="stats.evicted_keys",
    ),
    # ------------------------------------------------------------------ the node
    Metric(
        "quorate_node_info{node,cluster_id,version,build}",
        "Always 1. The labels describe the node; build is compiled or interpreted.",
        lambda node: {
            (node.status.id, node.info.cluster_id, node.info.version, node.info.build): 1
        },
    ),
    Metric(
        "quorate_level",
        "The cluster's feature level.",
        lambda node: node.status.level,
    ),
    Metric(
        "quorate_latest_level",
        "The latest feature level that this node offers.",
        lambda node: node.status.latest_level,
    ),
    Metric(
        "quorate_certificate_expiry_timestamp_seconds{kind,subject}",
        "With TLS: when a certificate (node, public, authority) or a revocation list expires.",
        lambda node: _expiries(node.status),
    ),
    Metric(
        "process_cpu_seconds_total",
        "CPU time used by the process. A node can use little more than one CPU core.",
        _processor_s,
    ),
    Metric(
        "quorate_cpu_starved_ratio",
        "Estimated share of the last 10 s that this node spent waiting for a CPU.",
        lambda node: node.status.starved_percent / 100,
    ),
    Metric(
        "process_start_time_seconds",
        "When the node started, in seconds since 1970.",
        lambda node: node.info.started_ms / 1000,
    ),
)


def describe_metrics(sources: Sources) -> str:
    """Returns the reply to `QUORATE.METRICS`."""
    return "".join(
        f"{line}\n"
        for each in METRICS
        for line in family_lines(
            each.name, each.kind, each.meaning, each.labels, each.read(sources)
        )
    )


def family_lines(
    name: str, kind: str, meaning: str, labels: tuple[str, ...], samples: Samples
) -> Iterator[str]:
    """Yields the lines of one metric."""
    yield f"# HELP {name} {meaning}"
    yield f"# TYPE {name} {kind}"
    if samples is None:
        return
    by_labels = samples if isinstance(samples, Mapping) else {(): samples}
    for values, value in by_labels.items():
        pairs = ",".join(
            f'{label}="{str(text).translate(_ESCAPES)}"'
            for label, text in zip(labels, values, strict=True)
        )
        braces = f"{{{pairs}}}" if pairs else ""
        if isinstance(value, Histogram):
            bucket = f"{name}_bucket{{{pairs}," if pairs else f"{name}_bucket{{"
            for bound_us, count in value.cumulative():
                yield f'{bucket}le="{bound_us / 1e6}"}} {count}'
            yield f'{bucket}le="+Inf"}} {value.count}'
            yield f"{name}_sum{braces} {value.sum_us / 1e6}"
            yield f"{name}_count{braces} {value.count}"
        else:
            yield f"{name}{braces} {int(value) if isinstance(value, bool) else value}"
