"""Member lists for tests."""

from collections.abc import Iterable

from quorate.raft.configuration import Configuration, Member, NodeId


def configuration_of(ids: Iterable[int]) -> Configuration:
    """Makes a configuration of voters without addresses."""
    return Configuration(voters=tuple(Member(id=NodeId(node)) for node in sorted(ids)))
