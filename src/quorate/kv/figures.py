"""Summary statistics that a node reports about its data."""

import msgspec

from quorate.kv.data.database import DatabaseCounts
from quorate.kv.data.script_records import ScriptFigures
from quorate.kv.data.settings import ClusterSettings


class Figures(msgspec.Struct, frozen=True):
    """A summary of the state machine's contents at one point in time."""

    databases: list[DatabaseCounts]
    """The key counts, indexed by database number."""
    data_bytes: int
    """The computed memory of all databases."""
    settings: ClusterSettings
    scripts: ScriptFigures = ScriptFigures()
    waiting_to_be_freed: int = 0
    """How many large values and databases are removed and not yet freed."""

    @property
    def can_evict(self) -> bool:
        """Whether the policy would find keys to evict at the limit."""
        is_volatile = self.settings.eviction_policy.is_volatile
        has_deadlines = any(expiring for _, expiring, *_ in self.databases)
        return self.settings.evicts and (has_deadlines or not is_volatile)
