"""Builds the reply to `INFO`: the Redis fields that are meaningful here, plus Quorate's own.

No value is made up. A field is 0 if it counts something that never happens here, such as a fork. A
field is omitted if it measures a component that a node does not have, such as Redis's allocator.
Values that are also metrics are not listed here: their rows in `metrics.METRICS` name the fields.
"""

from collections import Counter
from collections.abc import Callable
from typing import NamedTuple

from quorate.node.monitoring.metrics import METRICS
from quorate.node.monitoring.sources import Sources
from quorate.protocol.addresses import parse_address
from quorate.protocol.levels import Since
from quorate.protocol.status import SnapshotProgress

_PERCENTILES = {"p50": 500, "p99": 990, "p99.9": 999}

Fields = dict[str, int | str]


def redis_version(level: int) -> str:
    """Returns the Redis version reported at a feature level. Applications pick features by it."""
    return "7.4.0" if level >= Since.REDIS_7_4 else "7.2.0"


def _server(node: Sources) -> Fields:
    status, platform = node.status, node.info.platform
    uptime_s = (node.now - node.started_at) // 1_000_000
    return {
        "redis_version": redis_version(node.level),
        "redis_mode": "cluster" if node.is_cluster_enabled else "standalone",
        "quorate_version": status.version,
        **({} if platform is None else platform._asdict()),
        "process_id": status.pid,
        "process_supervised": "no",
        "run_id": status.data_id,
        "tcp_port": node.info.client_port,
        "server_time_usec": node.date_ms * 1000,
        "uptime_in_seconds": uptime_s,
        "uptime_in_days": uptime_s // 86_400,
        "io_threads_active": 0,
        "client_address": status.client_address,
    }


def _clients(node: Sources) -> Fields:
    watched = [keys for each in node.connections if (keys := each.state.transactions.watched)]
    return {
        "cluster_connections": 0,
        "maxclients": node.limits.max_connections,
        "client_recent_max_input_buffer": node.client_memory.largest_incomplete_bytes,
        "client_recent_max_output_buffer": node.client_memory.largest_unsent_bytes,
        "clients_in_timeout_table": node.blocked.timed_clients,
        "watching_clients": len(watched),
        "total_watched_keys": len(set().union(*watched)),
        "total_blocking_keys": node.blocked.keys,
        "total_blocking_keys_on_nokey": node.blocked.required_keys,
    }


def _memory(node: Sources) -> Fields:
    used, data, scripts = node.status.resident_bytes, node.status.data_bytes, node.figures.scripts
    peak, needed = peak_bytes(node), node.info.startup_bytes + data + node.status.raft_state_bytes
    return {
        "used_memory": used,
        "used_memory_human": f"{used / 2**20:.2f}M",  # always in this unit
        **_size("used_memory_rss", used),
        **_size("used_memory_peak", peak),
        "used_memory_peak_perc": f"{percent(used, peak):.2f}%",
        "used_memory_overhead": max(0, used - data),
        "used_memory_startup": node.info.startup_bytes,
        "used_memory_dataset": data,
        "used_memory_dataset_perc": f"{percent(data, used - node.info.startup_bytes):.2f}%",
        **_size("total_system_memory", node.status.memory_bytes),
        "used_memory_scripts_eval": scripts.script_bytes,
        "used_memory_functions": scripts.library_bytes,
        **_size("used_memory_scripts", scripts.script_bytes + scripts.library_bytes),
        "number_of_cached_scripts": scripts.scripts,
        "number_of_functions": scripts.functions,
        "number_of_libraries": scripts.libraries,
        **_size("maxmemory", node.status.max_memory),
        "maxmemory_policy": node.figures.settings.eviction_policy.value,
        "mem_fragmentation_ratio": f"{used / max(1, needed):.2f}",
        "mem_fragmentation_bytes": used - needed,
        "mem_clients_slaves": 0,
        "mem_not_counted_for_evict": max(0, used - data),
        "mem_clients_normal": node.client_memory.total_bytes,
        "mem_cluster_links": 0,
        "active_defrag_running": int(node.meter.is_defragmenting or node.meter.keys.purges > 0),
        "lazyfree_pending_objects": node.figures.waiting_to_be_freed,
    }


def peak_bytes(node: Sources) -> int:
    """Returns the process's peak memory use. The kernel's own figure can lag behind."""
    return max(node.status.resident_bytes, node.info.measure_peak_memory())


def percent(part: int, whole: int) -> float:
    """Returns a percentage of at most 100: a computed size may exceed the measured one."""
    return 100 * part / max(part, whole, 1)


def _size(name: str, size: int) -> Fields:
    return {name: size, f"{name}_human": human_size(size)}


def human_size(size: int) -> str:
    """Returns a number of bytes as Redis shows it: `512B`, `1.50K`, `20.00M`."""
    for unit, bits in (("P", 50), ("T", 40), ("G", 30), ("M", 20), ("K", 10)):
        if size >> bits:
            return f"{size / 2**bits:.2f}{unit}"
    return f"{size}B"


def _persistence(node: Sources) -> Fields:
    """Snapshots stand for Redis's RDB file, and the log for its append-only file."""
    status, taker, restoring = node.status, node.taker, node.status.snapshot_restoring
    is_taking = status.snapshot_taking is not None
    fields: Fields = {
        "loading": int(status.snapshot_is_lost or restoring is not None),
        "rdb_changes_since_last_save": max(0, status.last_applied - status.snapshot_index),
        "rdb_bgsave_in_progress": int(is_taking),
        "rdb_last_save_time": node.last_save_s,
        "rdb_last_bgsave_status": "err" if status.snapshot_has_failed else "ok",
        "rdb_last_bgsave_time_sec": taker.last_duration_us // 1_000_000 if taker.completed else -1,
        "rdb_current_bgsave_time_sec": (node.now - taker.began_at) // 1_000_000
        if is_taking
        else -1,
        "aof_enabled": 1,
        "aof_rewrite_in_progress": 0,  # the log is never rewritten: its oldest files are removed
        "aof_rewrite_scheduled": 0,
        "aof_last_rewrite_time_sec": -1,
        "aof_current_rewrite_time_sec": -1,
        "aof_last_bgrewrite_status": "ok",
        "aof_rewrites": 0,
        "aof_rewrites_consecutive_failures": 0,
        "aof_last_write_status": "ok",  # a node stops at a failed write
        "aof_current_size": status.raft_state_bytes,
        "aof_pending_rewrite": 0,
        "aof_pending_bio_fsync": int(node.meter.disk.write_began_at is not None),
        "aof_delayed_fsync": 0,
        "snapshot_index": status.snapshot_index,
        "snapshot_bytes": status.snapshot_bytes,
        "snapshot_age_ms": "" if status.snapshot_age_ms is None else status.snapshot_age_ms,
        "snapshot_is_lost": int(status.snapshot_is_lost),
        "snapshot_taking": _progress(status.snapshot_taking),
        "snapshot_receiving": _progress(status.snapshot_receiving),
        "snapshot_restoring": _progress(restoring),
    }
    for progress in status.snapshots_sending:
        fields[f"snapshot_sending_to_{progress.to}"] = _progress(progress)
    if restoring is not None:
        fields["loading_total_bytes"] = status.snapshot_bytes
        fields["loading_loaded_bytes"] = restoring.offset
        fields["loading_loaded_perc"] = f"{percent(restoring.offset, status.snapshot_bytes):.2f}"
    return fields


def _progress(progress: SnapshotProgress | None) -> str:
    if progress is None:
        return ""
    shown = f"index={progress.index},offset={progress.offset}"
    return shown if progress.size is None else f"{shown},size={progress.size}"


def _stats(node: Sources) -> Fields:
    clients, peers = node.meter.client_traffic, node.meter.peer_traffic
    client_rates, peer_rates = clients.rates(node.now), peers.rates(node.now)
    denials = node.statistics.denials
    return {
        "instantaneous_ops_per_sec": round(client_rates.commands),
        # Redis includes the traffic of replication in its totals.
        "total_net_input_bytes": clients.input_bytes + peers.input_bytes,
        "total_net_output_bytes": clients.output_bytes + peers.output_bytes,
        "instantaneous_input_kbps": _kilobytes(client_rates.input_bytes + peer_rates.input_bytes),
        "instantaneous_output_kbps": _kilobytes(
            client_rates.output_bytes + peer_rates.output_bytes
        ),
        "instantaneous_input_repl_kbps": _kilobytes(peer_rates.input_bytes),
        "instantaneous_output_repl_kbps": _kilobytes(peer_rates.output_bytes),
        "latest_fork_usec": 0,
        "total_forks": 0,
        "migrate_cached_sockets": 0,
        "total_error_replies": node.meter.answers.errors.total,
        "total_reads_processed": clients.reads,
        "total_writes_processed": clients.writes,
        "resent_writes": "may-execute-twice-without-session",
        "acl_access_denied_auth": denials["auth"],
        "acl_access_denied_cmd": denials["command"],
        "acl_access_denied_key": denials["key"],
        "acl_access_denied_channel": denials["channel"],
    }


def _kilobytes(size: float) -> str:
    return f"{size / 1024:.2f}"


def _replication(node: Sources) -> Fields:
    """Reports a node that cannot serve as a replica whose master link is down, as `ROLE` does."""
    status, address = node.status, node.master_address
    role: Fields = {"role": "master"}
    if status.obstacle:
        host, port = ("?", 0) if address is None else parse_address(address)
        role = {
            "role": "slave",
            "master_host": host,
            "master_port": port,
            "master_link_status": "down",
        }
    return role | {
        "connected_slaves": 0,
        "master_failover_state": "no-failover",
        "master_repl_offset": status.commit_index,
        "repl_backlog_active": 0,
        "raft_role": status.role,
        "raft_leader": "" if status.leader is None else status.leader,
    }


def _cpu(node: Sources) -> Fields:
    times = node.info.measure_processor_times()
    return {f"used_cpu_{name}": f"{seconds:.6f}" for name, seconds in times.items()}


def _commandstats(node: Sources) -> Fields:
    durations, inner = node.meter.durations, node.meter.answers.inner
    errors = node.meter.answers.errors.by_command
    fields: Fields = {}
    for name in sorted(durations.keys() | errors.keys() | inner.calls.keys()):
        timed = [each for each in (durations.get(name), inner.calls.get(name)) if each]
        failures = [each for each in (errors.get(name), inner.errors.by_command.get(name)) if each]
        calls, total_us = sum(each.count for each in timed), sum(each.sum_us for each in timed)
        mean_us = total_us / max(1, calls)
        rejected = sum(each.rejected for each in failures)
        failed = sum(each.failed for each in failures)
        calls += sum(each.untimed for each in failures) - rejected
        fields[f"cmdstat_{name}"] = (
            f"calls={max(0, calls)},usec={total_us},usec_per_call={mean_us:.2f},"
            f"rejected_calls={rejected},failed_calls={failed}"
        )
    return fields


def _errorstats(node: Sources) -> Fields:
    answers = node.meter.answers
    counts = Counter(answers.errors.by_code) + Counter(answers.inner.errors.by_code)
    return {f"errorstat_{code}": f"count={counts[code]}" for code in sorted(counts)}


def _latencystats(node: Sources) -> Fields:
    return {
        f"latency_percentiles_usec_{name}": ",".join(
            f"{label}={histogram.quantile_us(part):.3f}" for label, part in _PERCENTILES.items()
        )
        for name, histogram in sorted(node.meter.durations.items())
    }


def _keyspace(node: Sources) -> Fields:
    return {
        f"db{number}": f"keys={keys},expires={expiring},avg_ttl={mean_ms}"
        + (f",subexpiry={hashes}" if node.level >= Since.REDIS_7_4 else "")
        for number, (keys, expiring, mean_ms, hashes) in enumerate(node.view.databases)
        if keys
    }


class InfoSection(NamedTuple):
    """One section of `INFO`."""

    title: str
    """The heading. In lower case, it is the `INFO` argument that selects the section."""
    read: Callable[[Sources], Fields]
    """Returns the section's fields, except those defined as metrics."""
    is_default: bool = True
    """Whether `INFO` without arguments includes the section."""

    def describe(self, node: Sources) -> str:
        """Returns the heading and the fields as CRLF-terminated lines."""
        prefix = f"{self.title.lower()}."
        fields = {
            metric.info.removeprefix(prefix): metric.read(node)
            for metric in METRICS
            if metric.info.startswith(prefix)
        }
        lines = [f"{name}:{value}" for name, value in (self.read(node) | fields).items()]
        return "\r\n".join([f"# {self.title}", *lines, ""])


KEYSPACE = InfoSection("Keyspace", _keyspace)
SECTIONS = (
    InfoSection("Server", _server),
    InfoSection("Clients", _clients),
    InfoSection("Memory", _memory),
    InfoSection("Persistence", _persistence),
    InfoSection("Stats", _stats),
    InfoSection("Replication", _replication),
    InfoSection("CPU", _cpu),
    InfoSection("Modules", lambda _: {}),
    InfoSection("Commandstats", _commandstats, is_default=False),
    InfoSection("Errorstats", _errorstats),
    InfoSection("Latencystats", _latencystats, is_default=False),
    InfoSection("Cluster", lambda node: {"cluster_enabled": int(node.is_cluster_enabled)}),
    KEYSPACE,
)
