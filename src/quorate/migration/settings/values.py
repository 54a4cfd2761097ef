"""Finds the source's settings that differ in the cluster, and how each is carried over.

Only the eviction policy and keyspace events are copied. The other settings are options of a node,
last only until a node stops, or mean something else in Quorate.
"""

from collections.abc import Iterator

from quorate.kv.data.events.notifier import parse_classes
from quorate.kv.definitions.settings import CLUSTER_SETTINGS
from quorate.kv.errors import RefusedError
from quorate.migration.settings.configuration import (
    EVENTS,
    POLICY,
    REDIS_DEFAULTS,
    Configuration,
    Difference,
)
from quorate.node.monitoring.slow_log import MAX_SLOW_LOG_LENGTH
from quorate.transfer.translation import Words

_ADVICE = {
    "maxmemory": "It is not copied, because the same data has a different size in Quorate, and the "
    "cluster's limit must fit its nodes' memory",
    "cluster-enabled": "For Redis Cluster clients, start the nodes with --cluster-enabled",
    "databases": "Quorate always has 16 databases",
    "maxclients": "To change the limit, start the nodes with --max-connections",
    "proto-max-bulk-len": "To change the limit, start the nodes with --max-value-bytes",
    "timeout": "Quorate does not close idle connections",
    "unixsocket": "To listen on a socket, start the nodes with --unix-socket",
}
"""The advice for the settings that `CONFIG SET` cannot or should not carry over."""


def config_set(name: str, value: str) -> Words:
    return [b"CONFIG", b"SET", name.encode(), value.encode()]


def differing_values(source: Configuration, cluster: Configuration) -> Iterator[Difference]:
    """Yields the differences. A setting that is unknown in the cluster counts as the default."""
    for name, value in source.values.items():
        present = cluster.values.get(name, REDIS_DEFAULTS[name])
        if value == present:
            continue
        text = f"is {value!r} in the source"
        text += f" and {present!r} in the cluster" if name in cluster.values else ""
        command = config_set(name, value)
        if name == EVENTS:
            yield from _differing_events(value, present, text)
        elif name == POLICY and _is_valid(name, value):
            yield Difference(name, text, command, command)
        elif name == POLICY:
            yield Difference(name, f"{text}. Quorate lacks that policy, so choose another")
        elif value != REDIS_DEFAULTS[name] and name in _ADVICE:
            yield Difference(name, f"{text}. {_ADVICE[name]}")
        elif value != REDIS_DEFAULTS[name]:
            yield _of_each_node(name, value, text)
    evicts = source.values.get(POLICY) not in {None, REDIS_DEFAULTS[POLICY]}
    if evicts and source.values.get("maxmemory") == "0" != cluster.values.get("maxmemory"):
        yield Difference(
            "maxmemory",
            "is 0 in the source, so its policy never evicts. With the same policy, the cluster "
            "evicts keys at its own limit",
        )
    if source.disabled:
        yield Difference(
            "rename-command",
            f"hides {', '.join(source.disabled).upper()} in the source. Quorate cannot rename "
            "commands, so deny them with ACL rules. Copied users get such rules",
        )


def _of_each_node(name: str, value: str, text: str) -> Difference:
    if name == "slowlog-max-len" and int(value) > MAX_SLOW_LOG_LENGTH:
        value = str(MAX_SLOW_LOG_LENGTH)
        text += f". Quorate allows up to {value}"
    return Difference(
        name, f"{text}. Set it on each node, after every start", config_set(name, value)
    )


def _differing_events(value: str, present: str, text: str) -> Iterator[Difference]:
    kept = "".join(letter for letter in value if _is_valid(EVENTS, letter))
    if parse_classes(kept.encode()) != parse_classes(present.encode()):
        yield Difference(EVENTS, text, config_set(EVENTS, kept), config_set(EVENTS, kept))
    if lost := "".join(letter for letter in value if letter not in kept):
        yield Difference(EVENTS, f"includes {lost!r} in the source. Quorate lacks those events")


def _is_valid(name: str, value: str) -> bool:
    try:
        CLUSTER_SETTINGS[name].parse(value.encode())
    except RefusedError:
        return False
    return True
