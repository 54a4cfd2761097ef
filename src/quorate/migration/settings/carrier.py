"""Names or copies the source's settings and users during a live import.

Both happen at the switch, when the data is complete. An eviction policy that was set earlier would
silently evict imported keys, where a full cluster otherwise stops the import.
"""

import contextlib
from collections.abc import Iterator

from quorate.migration.reports import Console, ImportFailedError
from quorate.migration.settings.configuration import (
    POLICY,
    REDIS_DEFAULTS,
    Configuration,
    Difference,
    of_cluster,
    of_source,
)
from quorate.migration.settings.users import differing_users
from quorate.migration.settings.values import config_set, differing_values
from quorate.migration.source import Shards
from quorate.migration.target import ClusterLostError, Target
from quorate.transfer.translation import Words

_NO_EVICTION = REDIS_DEFAULTS[POLICY]


def differences(
    source: Configuration, cluster: Configuration, own_name: bytes | None
) -> list[Difference]:
    return [*differing_values(source, cluster), *differing_users(source, cluster, own_name)]


def show(console: Console, label: str, difference: Difference) -> None:
    console.say(f"{label}: {difference.subject} {difference.text}{':' * bool(difference.shown)}")
    if difference.shown:
        console.show_command(difference.shown)


def eviction_warning(cluster: Configuration) -> str | None:
    """Returns a warning if the cluster would evict keys during an import."""
    policy = cluster.values.get(POLICY, _NO_EVICTION)
    if policy == _NO_EVICTION or cluster.values.get("maxmemory") == "0":
        return None
    return (
        f"the cluster's {POLICY} is {policy}, so imported keys are evicted if the data does not "
        f"fit. To get an error instead, first run `CONFIG SET {POLICY} {_NO_EVICTION}` there"
    )


class SettingsCarrier:
    """Handles the settings of one import: call `prepare`, then `finish` inside `loading`."""

    def __init__(self, shards: Shards, target: Target, console: Console, *, copies: bool) -> None:
        self._shards = shards
        self._target = target
        self._console = console
        self._copies = copies
        self._suspended_policy: str | None = None
        """The cluster's own eviction policy, while the import has turned it off."""
        self.has_failed = False
        """Whether something that should have been copied was not. Read-only."""

    def prepare(self) -> None:
        """Announces the differences, and fails now if copying is sure to fail at the switch."""
        source, cluster = of_source(self._shards), of_cluster(self._target)
        found = differences(source, cluster, self._target.username)
        subjects = ", ".join(each.subject for each in found if each.copy)
        if not self._copies:
            if subjects:
                self._console.say(f"only --copy-settings would copy {subjects}")
            if warning := eviction_warning(cluster):
                self._console.warn(warning)
            return
        # These commands change nothing, but need the same permissions as the real ones.
        probes = [config_set("timeout", "0"), [b"ACL", b"SETUSER", b"default"]]
        for reason in filter(None, cluster.gaps or map(self._run, probes)):
            raise ImportFailedError(
                f"--copy-settings cannot configure the cluster ({reason}): log in as a --user with "
                "+config|get +config|set +acl|list +acl|setuser"
            )
        for gap in source.gaps:
            self._console.warn(f"cannot copy {gap}")
        if subjects:
            self._console.say(f"the switch will copy {subjects}")

    @contextlib.contextmanager
    def loading(self) -> Iterator[None]:
        """Suspends the cluster's own eviction policy, which a rehearsal may have copied."""
        if self._copies and eviction_warning(cluster := of_cluster(self._target)):
            if error := self._run(config_set(POLICY, _NO_EVICTION)):
                raise ImportFailedError(f"cannot turn off the cluster's eviction: {error}")
            self._suspended_policy = cluster.values[POLICY]
            self._console.say(f"suspended the cluster's {POLICY} {self._suspended_policy}")
        try:
            yield
        except BaseException as failure:
            if not isinstance(failure, ClusterLostError):
                with contextlib.suppress(ImportFailedError):
                    self._target.abandon()
                    self._resume_eviction()
            raise
        finally:
            if self._suspended_policy is not None:
                self._console.warn(
                    f"eviction is still off: run `CONFIG SET {POLICY} {self._suspended_policy}`"
                )

    def finish(self) -> None:
        """Copies or names each difference. The data is complete, so a failure only warns."""
        try:
            self._resume_eviction()
            source, cluster = of_source(self._shards), of_cluster(self._target)
            for gap in source.gaps + cluster.gaps:
                self._console.say(f"not compared: {gap}")
            may_copy = self._copies and not cluster.gaps  # or it might overwrite a user
            self.has_failed = self._copies and not may_copy
            for difference in differences(source, cluster, self._target.username):
                if not (may_copy and self._copy(difference)):
                    show(self._console, "not copied", difference)
        except ImportFailedError as error:
            self.has_failed = self._copies
            self._console.warn(f"settings and users may differ: {error}")

    def _copy(self, difference: Difference) -> bool:
        if difference.copy is None:
            return False
        if error := self._run(difference.copy):
            self.has_failed = True
            self._console.warn(f"the cluster rejects {difference.subject}: {error}")
            return False
        self._console.say(f"copied {difference.subject}")
        return True

    def _resume_eviction(self) -> None:
        if self._suspended_policy and not self._run(config_set(POLICY, self._suspended_policy)):
            self._suspended_policy = None

    def _run(self, command: Words) -> str | None:
        """Returns a command's error. These commands are idempotent, and are retried like reads."""
        (reply,) = self._target.read(0, [command])
        return str(reply) if isinstance(reply, Exception) else None
