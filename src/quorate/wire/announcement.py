"""The capabilities that a node announces to its peers, so that releases can work together.

- *Levels* are the feature levels that the node supports (`protocol.levels`). Nodes with no level in
  common reject each other.
- A *draft* is an unreleased level. Its rules may still change, so it has a number that increases
  with each change. Two drafts of one level count as different levels, and so do a draft and the
  released level. Only a new cluster can run at a draft level.
- A *feature* is a named extension of the peer protocol: a new kind of frame or message, or a field
  that must not be ignored. **A feature is used only with a node that has announced it**
  (`PeerConnection.hello`). It never changes what an entry does, and its name never changes meaning.
- The *release* is the version of the installed package. A node rejects peers whose release is
  before `OLDEST_PEER_RELEASE`, so it needs no fallback for anything that this release supports.
"""

import re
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

    def latest_shared(self, other: Levels) -> int:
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


LEVELS = Levels(1, 12, draft=1)
"""The levels of this release."""

LEVELS_WITHOUT_DRAFT = Levels(1, LEVELS.highest)
"""For tests and the simulator, which raise existing clusters to a draft as if it were released."""

COMPARISON = "replica-comparison"
"""The node compares its replica against each `ReplicaReport` (`cluster.comparison`)."""

FEATURES = (COMPARISON, "commit-offers")
"""The features of this release.

Every accepted peer supports `commit-offers` (`raft.offers`), but release 0.8.0 makes no offers if a
member does not announce the feature.
"""

RELEASE_PREFIX = "release-"
"""A node announces this prefix plus its version as a feature."""

OLDEST_PEER_RELEASE = "0.8.0"
"""The oldest release whose nodes can be in one cluster with this release: the previous one."""


def release_numbers(release: str) -> list[int]:
    """Returns major, minor and patch of a version."""
    return [int(number) for number in re.findall(r"[0-9]{1,9}", release)[:3]]


def is_too_old(release: str, *, own: str) -> bool:
    """Whether a node of `release` cannot be in one cluster with a node of the release `own`.

    A pre-release such as `1.0.0.dev0` or `1.0.0rc1` may lack any part of its release. Nodes that
    report the same version always accept each other, because a source tree reports the version that
    it had when it was installed.
    """
    is_released = re.match(r"[0-9.]+(a|b|rc|dev)", release) is None
    oldest = (release_numbers(OLDEST_PEER_RELEASE), True)
    return release != own and (release_numbers(release), is_released) < oldest


def describe_too_old(node: int, release: str, *, own: str) -> str:
    """Tells the operator how to upgrade a node that is too old. `release` is empty if unknown."""
    runs = f"release {release}" if release else f"a release before {OLDEST_PEER_RELEASE}"
    return (
        f"node {node} runs {runs}, which is too old for release {own}: upgrade node by node to "
        f"{OLDEST_PEER_RELEASE} first, or stop all nodes, upgrade them and start them again. Both "
        "ways keep all data"
    )
