"""Which configurations may be in force in a simulated cluster.

"It is safe for each server to use the latest configuration in its log only because any majority of
the old and any majority of the new overlap" (dissertation §4.1): so configurations that are
committed one after the other differ by at most one voter. A voter that has lost its data is another
voter.

More than one configuration may be in force at a time, on servers and on disks. One server at a time
may lose its data, and only if the others are a majority in each of these configurations.
"""

from quorate.raft.configuration import Configuration
from quorate.testing.simulator.errors import InvariantError


class CommittedConfigurations:
    """All configurations that were committed, from the one that the cluster was started with."""

    def __init__(self, first: Configuration) -> None:
        self._known = [(0, first)]

    @property
    def latest(self) -> Configuration:
        return self._known[-1][1]

    @property
    def latest_index(self) -> int:
        """The index of the entry with the latest configuration."""
        return self._known[-1][0]

    @property
    def changes(self) -> int:
        """How many were committed after the first."""
        return len(self._known) - 1

    def at(self, index: int) -> Configuration:
        """Returns the configuration in force as of a committed entry."""
        return next(known for at, known in reversed(self._known) if at <= index)

    def add(self, index: int, configuration: Configuration) -> None:
        """Adds the next committed configuration, with the index of its entry.

        Raises:
            InvariantError: it is no valid successor of the previous configuration.
        """
        before = self.latest
        changed = set(before.voter_ids) ^ set(configuration.voter_ids)
        if len(changed) > 1 or not configuration.voters:
            raise InvariantError(
                f"the configuration of entry {index} has the voters {configuration.voter_ids}, the "
                f"one before it {before.voter_ids}: more than one voter has changed"
            )
        for member in configuration.voters:
            other = before.member(member.id)
            if other is not None and other.data_id not in ("", member.data_id):
                raise InvariantError(
                    f"the configuration of entry {index} has the voter {member}, the one before "
                    f"it {other}: its data has changed without its being removed"
                )
        self._known.append((index, configuration))
