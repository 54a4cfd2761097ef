"""What this release announces to other nodes, so that old and new releases work together.

- Its *levels* are the feature levels that it knows (`protocol.levels`). Nodes without a common
  level refuse each other.
- A *draft* is a level that is not released yet. Its rules may still change, so it has a number that
  rises with each change. Two drafts of one level count as two different levels, and so do a draft
  and the released level. Only a new cluster gets a draft.
- A *feature* is the name of an extension of the protocol between nodes: another kind of frame or
  message, or a field that must not be ignored. **It is used only towards a node that has announced
  it** (`PeerConnection.hello`). A feature never changes what an entry does, and its name never
  changes its meaning.

Release 0.1.0 announces nothing: it knows level 1 and no feature.
"""

from typing import Annotated

import msgspec

_Level = Annotated[int, msgspec.Meta(ge=1)]


class Levels(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The levels that a node knows.

    Attributes:
        lowest: the first of them.
        highest: the last of them.
        draft: the number of the draft of `highest`; 0 if that level is released.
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
        """Returns the latest level of which both know the same rules, whatever `lowest` is."""
        level = min(self.highest, other.highest)
        return level if self.draft_of(level) == other.draft_of(level) else level - 1

    def __str__(self) -> str:
        if self.lowest == self.highest:
            return f"level {self.lowest}"
        return f"levels {self.lowest} to {self.highest}"


class MachineVersion(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The class that a node replicates, if it is embedded in a program with such a class.

    Attributes:
        name: the name of the class.
        version: its version.
        fingerprint: a hash of its declaration, which tells two classes of one version apart.
    """

    name: Annotated[str, msgspec.Meta(max_length=256)]
    version: Annotated[int, msgspec.Meta(ge=1)]
    fingerprint: bytes


def describe_rules(level: int, draft: int) -> str:
    """Names a level together with its draft, for a message."""
    return f"draft {draft} of level {level}" if draft else f"the released level {level}"


UNANNOUNCED_LEVELS = Levels(1, 1)
"""The levels of a node that announces none."""

LEVELS = Levels(1, 8)
"""The levels of this release."""

LEVELS_WITHOUT_DRAFT = Levels(1, LEVELS.highest)
"""For tests and the simulator, which raise existing clusters to a draft as if it were released."""

PIECES = "pieces"
"""Receives large messages in pieces, and acknowledges each piece (`wire.pieces`)."""

COMPARISON = "replica-comparison"
"""Receives `ReplicaReport`, and compares its replica by it (`node.cluster.comparison`)."""

CLOCKS = "clocks"
"""Answers questions about its clock (`wire.clock_message`)."""

FEATURES = (PIECES, COMPARISON, CLOCKS)
"""The features of this release."""

RELEASE_PREFIX = "release-"
"""Followed by its version, a node lists this among its features, so that others see an upgrade."""
