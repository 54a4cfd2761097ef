"""Reads the settings and users of a source or a cluster, as far as the server allows.

Managed services often deny or rename `CONFIG` and `ACL`. That does not stop an import, so a
configuration lists what is missing from it instead of raising an error.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Any, NamedTuple

from quorate.migration.reports import denial, quoted
from quorate.migration.source import Shards, Source, fields_of
from quorate.migration.target import Target
from quorate.transfer.translation import Words

POLICY = "maxmemory-policy"
EVENTS = "notify-keyspace-events"
REDIS_DEFAULTS = {
    POLICY: "noeviction",
    EVENTS: "",
    "maxmemory": "0",
    "cluster-enabled": "no",
    "databases": "16",
    "latency-monitor-threshold": "0",
    "maxclients": "10000",
    "proto-max-bulk-len": "536870912",
    "slowlog-log-slower-than": "10000",
    "slowlog-max-len": "128",
    "timeout": "0",
    "tracking-table-max-keys": "1000000",
    "unixsocket": "",
}
"""The compared settings. The others tune Redis's internals, or belong to the deployment."""
_OFTEN_DISABLED = b"config debug eval evalsha flushall flushdb keys monitor script swapdb".split()


class Difference(NamedTuple):
    """A setting or user of the source that the cluster does not have in the same form."""

    subject: str
    text: str
    """The rest of a sentence that starts with the subject."""
    shown: Words | None = None
    """The command that the operator can run. It contains no password hash."""
    copy: Words | None = None
    """The command that `--copy-settings` runs; None if the operator has to decide."""


@dataclass
class Configuration:
    """The known settings and users of one side. A cluster that does not exist yet has none."""

    values: dict[str, str] = field(default_factory=dict)
    users: dict[bytes, Words] = field(default_factory=dict)
    """Each user's rules, as `ACL LIST` shows them."""
    disabled: list[str] = field(default_factory=list)
    """The commands that `rename-command` has removed."""
    gaps: list[str] = field(default_factory=list)
    """What could not be read, and why."""


def of_cluster(target: Target) -> Configuration:
    return _read(partial(target.read, 0), "cluster")


def of_source(shards: Shards) -> Configuration:
    """Returns what all shards agree on, so that no shard's permissions extend to another's keys."""
    common, *others = map(_of_server, shards)
    for other in others:
        common.disabled = sorted({*common.disabled, *other.disabled})
        common.gaps += other.gaps
        for name in (POLICY, EVENTS):
            if common.values.get(name) != other.values.get(name):
                common.values.pop(name, None)
                common.gaps.append(f"{name}: it differs between the shards")
        for user in common.users | other.users:
            if common.users.get(user) != other.users.get(user):
                common.users.pop(user, None)
                common.gaps.append(f"the user {quoted(user)}: it differs between the shards")
    common.gaps = list(dict.fromkeys(common.gaps))
    return common


def _of_server(source: Source) -> Configuration:
    found = _read(source.call, "source")
    memory, commands = source.call([[b"INFO", b"memory"], [b"COMMAND", b"INFO", *_OFTEN_DISABLED]])
    for name in (POLICY, "maxmemory"):  # known even without `CONFIG`
        if value := fields_of(memory).get(name.replace("-", "_")):
            found.values.setdefault(name, value)
    if isinstance(commands, list):
        described = zip(_OFTEN_DISABLED, commands, strict=False)
        found.disabled = [name.decode() for name, description in described if not description]
    elif found.users:
        found.gaps.append(f"the source's disabled commands: {denial('command|info', commands)}")
    if source.is_replica:
        found.gaps.append("the master's settings and users: the replica's own are used instead")
    if source.name.startswith("Redis 6."):
        found.users = {
            name: from_redis_6(rules, source.name) for name, rules in found.users.items()
        }
    return found


def from_redis_6(rules: Words, release: str) -> Words:
    """Returns rules that mean in Redis 7 what a user's rules mean in Redis 6."""
    added = [b"&*"] if release.startswith("Redis 6.0.") else []  # it has no channel rules
    if any(rule[1:] in {b"@keyspace", b"@connection"} for rule in rules):
        # `SELECT` has moved from the first of these categories to the second.
        *_, last = (r for r in rules if r[1:] in {b"@all", b"@keyspace", b"@fast", b"select"})
        added += [last[:1] + b"select", *(rule for rule in rules if rule.startswith(b"+select|"))]
    return rules + added


def _read(call: Callable[[list[Words]], list[Any]], side: str) -> Configuration:
    found = Configuration()
    for name in REDIS_DEFAULTS:  # before Redis 7, `CONFIG GET` takes only one name
        (reply,) = call([[b"CONFIG", b"GET", name.encode()]])
        if isinstance(reply, Exception):
            found.gaps.append(
                f"the {side}'s settings, such as {EVENTS}: {denial('config|get', reply)}"
            )
            break
        if reply:
            found.values[name] = (reply[1] or b"").decode(errors="replace")
        elif name == EVENTS:
            found.gaps.append(f"the {side}'s {name}: CONFIG GET does not show it")
    (lines,) = call([[b"ACL", b"LIST"]])
    if isinstance(lines, Exception):
        found.gaps.append(f"the {side}'s users: {denial('acl|list', lines)}")
    else:
        found.users = {user: rules for _, user, *rules in (line.split(b" ") for line in lines)}
    return found
