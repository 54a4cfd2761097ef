"""Holds the values of the replicated, cluster-wide settings, such as `maxmemory`.

`kv.definitions.settings` defines the settings' names and text formats for `CONFIG`.
"""

from enum import Enum
from typing import Final

import msgspec

from quorate.kv.work import DEFAULT_MAX_WORK_MS, SHORT_WORK_MS


class EvictionPolicy(Enum):
    """The values of `maxmemory-policy`, in the order in which Redis lists them."""

    VOLATILE_LRU = "volatile-lru"
    VOLATILE_LFU = "volatile-lfu"
    VOLATILE_RANDOM = "volatile-random"
    VOLATILE_TTL = "volatile-ttl"
    ALLKEYS_LRU = "allkeys-lru"
    ALLKEYS_LFU = "allkeys-lfu"
    ALLKEYS_RANDOM = "allkeys-random"
    NO_EVICTION = "noeviction"

    def __str__(self) -> str:
        return self.value

    @property
    def is_volatile(self) -> bool:
        """Whether the policy evicts only keys that have a deadline."""
        return self.value.startswith("volatile")

    @property
    def has_counters(self) -> bool:
        """Whether using a key protects it from eviction."""
        return self.value.endswith(("lru", "lfu"))

    @property
    def is_lfu(self) -> bool:
        return self.value.endswith("lfu")


class ClusterSettings(
    msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True
):
    """The settings that are part of the replicated state.

    Snapshots hold those that differ from their defaults, by the names of these attributes.
    """

    max_memory: int = 0
    """The limit on the computed memory of all keys, in bytes; 0 for no limit."""
    is_max_memory_chosen: bool = False
    """Whether `CONFIG SET` has set `max_memory` at level 7 or later, even to 0."""
    is_max_memory_proposed: bool = False
    """Whether `max_memory` is a default that a leader has proposed."""
    is_max_memory_fitted: bool = False
    """Whether the last proposed default was derived from the voters' memory."""
    eviction_policy: EvictionPolicy = EvictionPolicy.NO_EVICTION
    max_work_ms: int = SHORT_WORK_MS
    """The ceiling on the work of one command at level 7; see `work`. At later levels too, it bounds
    work that can stop early, such as a scan."""
    chosen_ceiling_ms: int = 0
    """The ceiling that `CONFIG SET` has set at level 8 or later; else 0."""
    compare_period_s: int = 3600
    """How often nodes compare their contents (since level 7); 0 for never."""
    key_events: int = 0
    """The keyspace events that are published, as `EventClass` bits."""

    # These settings only have an effect in Redis. They are stored for applications that set them
    # and read them back.
    maxmemory_samples: int = 5
    maxmemory_eviction_tenacity: int = 10
    lfu_log_factor: int = 10
    lfu_decay_time: int = 1
    lazyfree_lazy_eviction: bool = False
    lazyfree_lazy_expire: bool = False
    lazyfree_lazy_server_del: bool = False
    lazyfree_lazy_user_del: bool = False
    lazyfree_lazy_user_flush: bool = False

    @property
    def ceiling_ms(self) -> int:
        """The work ceiling since level 8. Level 7's default value is treated as unset."""
        inherited = DEFAULT_MAX_WORK_MS if self.max_work_ms == SHORT_WORK_MS else self.max_work_ms
        return self.chosen_ceiling_ms or inherited

    @property
    def evicts(self) -> bool:
        """Whether there is a limit at which keys are evicted."""
        return self.max_memory > 0 and self.eviction_policy is not EvictionPolicy.NO_EVICTION


DEFAULT_SETTINGS: Final = ClusterSettings()
