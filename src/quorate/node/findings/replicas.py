"""Findings about replicas that differ: in their data, or in the version of their class."""

from collections.abc import Iterator

from quorate.node.findings.definition import FindingFamily, Occurrence, format_duration
from quorate.protocol.status import FOUNDED_TWICE, NodeStatus

REPLICAS = FindingFamily()
VERSIONS = FindingFamily()

_FIND_CAUSE = "find out what is different about the node, such as its memory, CPU or libraries"
_FIND_COMMAND = (
    "look for a command of the class that reads a clock, a file, a global or the order of a set, "
    "or that a release has changed (a simulation names it), and correct it"
)
_START_VOTERS = "start the voters that are down (if they are lost, see `quorate recover --help`)"


@REPLICAS.finding(
    "replica-quarantined",
    "critical",
    cause="the node's replies or contents differ from those of a majority, so it serves no data",
    action=f"{_FIND_CAUSE}, then run `quorate member heal ID`; if all nodes of a class are "
    "quarantined, run `quorate adopt`",
    prevents_serving=True,
    prevents_failover=True,
)
def _replica_quarantined(status: NodeStatus) -> Iterator[Occurrence]:
    if status.quarantine is None:
        return
    search = _FIND_CAUSE if status.machine is None else _FIND_COMMAND
    action = f"{search}, then run `quorate member heal {status.id}`"
    if status.quarantine.awaits_adoption:
        action = f"{_FIND_COMMAND}, then choose one node's state with `quorate adopt`"
    lacks_member = any(member.is_in_touch is False for member in status.members)
    if lacks_member and status.commit_index < status.last_index:  # it leads, and cannot hand over
        action = f"it sends no snapshot to a voter that is behind, so {_START_VOTERS}; {action}"
    yield Occurrence(f"it serves no data, because {status.quarantine.cause}", action=action)


@REPLICAS.finding(
    "replicas-differ",
    "critical",
    cause="nodes differ and no majority agrees, so clients may get different answers from them",
    action="start the voters that are down; if all are up, inspect the data to decide which node "
    "is wrong, and run `quorate member heal ID`",
    delay_s=3,  # the report that decides is usually on its way
)
def _replicas_differ(status: NodeStatus) -> Iterator[Occurrence]:
    comparison = status.comparison
    if comparison.undecided is not None and status.quarantine is None:
        action = f"{_FIND_COMMAND}, then choose one node's state with `quorate adopt`"
        yield Occurrence(
            f"{comparison.undecided}, and no majority tells which side is right",
            action="" if status.machine is None else action,
        )


@REPLICAS.finding(
    "founded-twice",
    "critical",
    cause="two clusters with different data have the same id, because nodes bootstrapped again on "
    "empty directories; both may be serving",
    action="decide which data to keep, stop the nodes of the other cluster, and let them join on "
    "empty directories; their writes are lost",
)
def _founded_twice(status: NodeStatus) -> Iterator[Occurrence]:
    refusing = (link.to for link in status.links if FOUNDED_TWICE in link.trouble)
    if nodes := ", ".join(map(str, sorted({*status.rivals, *refusing}))):
        yield Occurrence(f"a second cluster with its id and other data runs on node {nodes}")


@REPLICAS.finding(
    "command-undecided",
    "critical",
    cause="a command of the class has failed on the node, and all calls wait until every member "
    "has tried it",
    action="start the members that are down, or remove them with `quorate member remove ID`",
    delay_s=1,
    prevents_serving=True,
)
def _command_undecided(status: NodeStatus) -> Iterator[Occurrence]:
    if status.machine is not None and (place := status.machine.failed_at):
        absent = "".join(f"; no link to node {link.to}" for link in status.links if not link.is_up)
        yield Occurrence(
            f"calls wait until every member has tried command {place}, which fails{absent}",
            action="start the members that are down. If one cannot run, `quorate member remove ID` "
            "skips the command, even if that member has executed it",
        )


@REPLICAS.finding(
    "replica-not-compared",
    "warning",
    cause="the node's contents were not compared for much longer than `compare-period-s`",
    action="run `quorate compare`, which names the nodes that do not take part",
)
def _replica_not_compared(status: NodeStatus) -> Iterator[Occurrence]:
    comparison = status.comparison
    if comparison.overdue_ms:
        yield Occurrence(
            f"its contents were not compared for {format_duration(comparison.overdue_ms)}, though "
            f"compare-period-s is {comparison.period_s}"
        )


@VERSIONS.finding(
    "version-not-raised",
    "notice",
    cause="some members run a later version of the class, but not all members have that version",
    action="run the same release of the application on all members; the version is then raised "
    "automatically",
)
def _version_not_raised(status: NodeStatus) -> Iterator[Occurrence]:
    machine = status.machine
    if machine is None or status.role != "leader" or status.is_replaying:
        return
    latest = max(member.latest_version or 0 for member in status.members)
    if not 0 < machine.version < latest:
        return
    in_force = f"{machine.name} stays at version {machine.version}"
    behind = [str(member.id) for member in status.members if member.latest_version != latest]
    if behind:
        yield Occurrence(f"{in_force} until member {', '.join(behind)} has version {latest}")
    elif machine.is_ambiguous:
        yield Occurrence(f"{in_force}, because version {latest} differs between the members")
    elif machine.obstacle:
        action = "remove that value with a command; the version is then raised automatically"
        yield Occurrence(f"{in_force} while {machine.obstacle}", action=action)
