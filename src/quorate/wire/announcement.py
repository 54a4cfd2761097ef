"""The capabilities that a node announces to its peers, so that releases can work together.

- *Levels* are the feature levels that the node supports (`protocol.levels`). Nodes with no level in
  common reject each other.
- A *draft* is an unreleased level. Its rules may still change, so it has a number that increases
  with each change. Two drafts of one level count as different levels, and so do a draft and the
  released level. Only a new cluster can run at a draft level.
- A *feature* is a named extension of the peer protocol: a new kind of frame or message, or a field
  that must not be ignored. **A feature is used only with a node that has announced it**
  (`PeerConnection.hello`). It never changes what an entry does, and its name never changes meaning.

Release 0.1.0 announces nothing. It supports only level 1, and no features.
"""

from typing import Annotated

import msgspec

_Level = Annotated[int, msgspec.Meta(ge=1)]


class Levels(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The range of feature levels that a node supports.

    Attributes:
        lowest: the lowest supported level.
        highest: the highest supported level.
        draft: the draft number of `highest`; 0 if that level is released.
    """

    lowest: _Level
    highest: _Level
    draft: int = 0

    @property
    def offered(self) -> int:
        """The latest level to which an existing cluster may be raised."""
        return self.highest - 1 if self.draft else self.highest

    def draft_of(self, level: int) -> int:
        """Returns the number of the draft of a level; 0 if the level is released."""
        return self.draft if level == self.highest else 0

    def latest_shared(self, other: "Levels") -> int:
        """Returns the highest level with the same rules on both sides, ignoring `lowest`."""
        level = min(self.highest, other.highest)
        return level if self.draft_of(level) == other.draft_of(level) else level - 1

    def __str__(self) -> str:
        if self.lowest == self.highest:
            return f"level {self.lowest}"
        return f"levels {self.lowest} to {self.highest}"


class MachineVersion(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Identifies the application class that an embedded node replicates.

    Attributes:
        name: the class's name.
        version: the class's version.
        fingerprint: a hash of its declaration, to distinguish classes with the same version.
    """

    name: Annotated[str, msgspec.Meta(max_length=256)]
    version: Annotated[int, msgspec.Meta(ge=1)]
    fingerprint: bytes


def describe_rules(level: int, draft: int) -> str:
    """Names a level together with its draft, for a message."""
    return f"draft {draft} of level {level}" if draft else f"the released level {level}"


UNANNOUNCED_LEVELS = Levels(1, 1)
"""The levels of a node that announces none."""

LEVELS = Levels(1, 11, draft=1)
"""The levels of this release."""

LEVELS_WITHOUT_DRAFT = Levels(1, LEVELS.highest)
"""For tests and the simulator, which raise existing clusters to a draft as if it were released."""

PIECES = "pieces"
"""The node accepts large messages in pieces, and acknowledges each piece (`wire.pieces`)."""

COMPARISON = "replica-comparison"
"""The node compares its replica against each `ReplicaReport` (`node.cluster.comparison`)."""

CLOCKS = "clocks"
"""The node answers requests for its clock (`wire.clock_message`)."""

FEATURES = (PIECES, COMPARISON, CLOCKS)
"""The features of this release."""

RELEASE_PREFIX = "release-"
"""A node announces this prefix plus its version as a feature, so that peers notice an upgrade."""
