"""The values of the cluster's settings. `kv.table.settings` defines their names and texts."""

from typing import Final

import msgspec

from quorate.kv.work import DEFAULT_MAX_WORK_MS


class ClusterSettings(
    msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True
):
    """The settings that are part of the replicated state.

    Snapshots hold those that differ from their defaults, by the names of these attributes.

    Attributes:
        max_memory: the limit on the computed memory of all keys, in bytes; 0 for no limit.
        is_max_memory_chosen: whether `CONFIG SET` has set it at level 7 or later, even to 0.
        is_max_memory_proposed: whether it is a default that a leader has proposed.
        is_max_memory_fitted: whether the last such default came from the memory of the voters.
        max_work_ms: the ceiling on the work of one command, from level 7 on; see `work`.
        compare_period_s: how often nodes compare their contents, from level 7 on; 0 for never.
    """

    max_memory: int = 0
    is_max_memory_chosen: bool = False
    is_max_memory_proposed: bool = False
    is_max_memory_fitted: bool = False
    max_work_ms: int = DEFAULT_MAX_WORK_MS
    compare_period_s: int = 3600


DEFAULT_SETTINGS: Final = ClusterSettings()
