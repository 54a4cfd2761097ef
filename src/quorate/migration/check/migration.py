"""Runs all checks of a migration, against a given cluster or for a new one."""

from quorate.client.connection.ask import parse_status
from quorate.migration.check.census import Census, ClusterLimits
from quorate.migration.check.nodes import check_nodes, node_memory_for, serve_options
from quorate.migration.check.peak import freed_since_peak, size_at_peak, statistics_of
from quorate.migration.check.report import CheckReport, in_mib
from quorate.migration.check.server import check_commands, check_server
from quorate.migration.deadlines import check_date
from quorate.migration.reports import Console, ImportFailedError, counted, denial
from quorate.migration.settings.carrier import differences, eviction_warning, show
from quorate.migration.settings.configuration import Configuration, of_cluster, of_source
from quorate.migration.source import Shards
from quorate.migration.target import Sizes, Target
from quorate.protocol.levels import Since
from quorate.wire.announcement import LEVELS
from quorate.wire.resp_limits import MIB

HEADROOM_PERCENT = 25
"""The room for growth and for the estimate's error in the recommended node size."""


def _with_headroom(size: int) -> int:
    return size * (100 + HEADROOM_PERCENT) // 100


class MigrationCheck:
    """One check of a connected source. `target` is None if there is no cluster yet."""

    def __init__(
        self, shards: Shards, target: Target | None, console: Console, report: CheckReport
    ) -> None:
        self._shards = shards
        self._target = target
        self._console = console
        self._report = report

    def run(self, *, replaces: bool) -> None:
        """Writes the report. Raises `ImportFailedError` if either side stops answering."""
        shards, target, report = self._shards, self._target, self._report
        addresses = ", ".join(source.address for source in shards)
        against = "the cluster" if target else "a new cluster (no --servers given)"
        self._console.say(f"checking {shards.first.name} at {addresses} against {against}")
        cluster, limits, used = Configuration(), ClusterLimits(LEVELS.highest), 0
        if target is not None:
            target.connect()
            cluster = of_cluster(target)
            level, used = self._level_and_size(target)
            limits = ClusterLimits(
                level,
                int(cluster.values.get("proto-max-bulk-len", limits.value_bytes)),
                Sizes(target),
            )
            self._check_cluster(target, level, replaces=replaces)
        check_commands(shards, limits.level, report)
        census = Census(limits, self._console, skips_unsupported=report.skips_unsupported)
        freed = []
        for source in shards:
            before_scan = statistics_of(source)
            census.add(source, libraries=check_server(source, limits.level, report))
            freed.append(freed_since_peak(source, before_scan, report))
        census.write_to(report)
        peak = size_at_peak(size=census.size, usage=census.usage, freed=sum(filter(None, freed)))
        if census.gaps:
            report.gap("the node size: import an .rdb file into a trial cluster to measure it")
        else:
            self._recommend_size(census, limits.level, peak=peak, is_peak_known=None not in freed)
            if limit := int(cluster.values.get("maxmemory", 0)):
                self._check_room(census.size, peak=peak, limit=limit, used=used if replaces else 0)
        if target is not None:
            check_nodes(target, census.longest, peak, report)
        self._compare_settings(cluster)

    def _level_and_size(self, target: Target) -> tuple[int, int]:
        """Returns the cluster's feature level, and the size of the data that it already has."""
        (reply,) = target.read(0, [[b"QUORATE.STATUS"]])
        if isinstance(reply, bytes) and (status := parse_status(reply)):
            return min(status.level, LEVELS.highest), status.data_bytes
        self._report.gap(f"the cluster's feature level: {denial('quorate.status', reply)}")
        return LEVELS.highest, 0

    def _check_cluster(self, target: Target, level: int, *, replaces: bool) -> None:
        if level < Since.BATCH_SESSIONS:
            self._report.problem(
                f"the import needs feature level {Since.BATCH_SESSIONS}; see `quorate upgrade`"
            )
        if not replaces and (keys := target.count_keys()):
            self._report.problem(
                f"the cluster already has {counted(keys, 'key')}: use an empty cluster, or give "
                "--replace"
            )
        try:
            check_date(target, self._console)
        except ImportFailedError as error:
            self._report.problem(str(error))

    def _recommend_size(
        self, census: Census, level: int, *, peak: int, is_peak_known: bool
    ) -> None:
        memory = node_memory_for(
            data_bytes=_with_headroom(peak),
            value_bytes=census.longest.request,
            level=level,
        )
        at_peak = f", and about {in_mib(peak)} at the source's peak" if is_peak_known else ""
        self._console.say(
            f"size: the data takes about {in_mib(census.size)} in Quorate ({in_mib(census.usage)} "
            f"in the source){at_peak}. With {HEADROOM_PERCENT}% headroom, each node needs "
            f"{in_mib(memory)} of memory or more"
        )
        if options := serve_options(census.longest):
            self._console.say(f"options: start each node with `{' '.join(options)}`")
        if census.growth >= MIB:
            self._report.note(
                f"the size includes {in_mib(census.growth)} for collections that are compact after "
                "the import, but can lose that form when applications write to them"
            )
        if census.why_rough:
            self._report.note(
                f"the size may be several times too high or too low: {census.why_rough}. To "
                "measure it, import an .rdb file into a trial cluster"
            )

    def _check_room(self, size: int, *, peak: int, limit: int, used: int) -> None:
        room = f"the cluster's maxmemory of {in_mib(limit)}"
        remedy = (
            "give the nodes enough memory, then raise the limit with "
            f"`CONFIG SET maxmemory {_with_headroom(peak + used) // MIB + 1}mb`"
        )
        if size > limit:
            self._report.problem(f"the data exceeds {room}: {remedy}")
        elif peak > limit:
            self._report.problem(
                f"the data fits {room} now, but not at the source's peak. Unless that peak will "
                f"never recur, {remedy}"
            )
        elif peak + used > limit:
            self._report.gap(
                f"whether the data fits {room}: that depends on how much of the cluster's "
                f"{in_mib(used)} the import replaces"
            )
        else:
            now, at_peak = (f"{(each + used) / limit:.0%}" for each in (size, peak))
            more = f", and {at_peak} at the source's peak" if at_peak != now else ""
            self._report.ok(f"the data will fill about {now} of {room}{more}")

    def _compare_settings(self, cluster: Configuration) -> None:
        source = of_source(self._shards)
        for gap in (gaps := source.gaps + cluster.gaps):
            self._report.gap(gap)
        if warning := eviction_warning(cluster):
            self._report.note(f"{warning}, or give --copy-settings")
        found = differences(source, cluster, self._target.username if self._target else None)
        for difference in found:
            show(self._console, "differs", difference)
        if subjects := ", ".join(each.subject for each in found if each.copy):
            self._report.note(
                f"--copy-settings copies {subjects}. Without it, run those commands in `quorate "
                "shell` after the import"
            )
        if not found and not gaps:
            self._report.ok("no setting or user needs to be copied")
