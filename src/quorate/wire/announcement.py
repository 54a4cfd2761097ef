"""What this release announces to other servers, so that old and new releases work together.

- A *level* is a number that stands for everything that an entry of the log can mean. Servers of one
  cluster keep equal states only if each knows the level in force. So every change of what an entry
  does is a new level, and servers without a common level refuse each other.
- A *feature* is the name of an extension of the protocol between servers: another kind of frame or
  message, or a field that must not be ignored. **It is used only towards a server that has
  announced it** (`PeerConnection.hello`). A feature never changes what an entry does, and its name
  never changes its meaning.

Commit 1ef8e93, the first release, announces nothing: it knows level 1 and no feature.
"""

from typing import Annotated

import msgspec

_Level = Annotated[int, msgspec.Meta(ge=1)]


class Levels(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The levels that a server knows, both ends included."""

    lowest: _Level
    highest: _Level

    def overlap(self, other: "Levels") -> bool:
        """Tells whether there is a level that both know."""
        return self.lowest <= other.highest and other.lowest <= self.highest

    def __str__(self) -> str:
        if self.lowest == self.highest:
            return f"level {self.lowest}"
        return f"levels {self.lowest} to {self.highest}"


UNANNOUNCED_LEVELS = Levels(1, 1)
"""The levels of a server that announces none."""

LEVELS = Levels(1, 7)
"""The levels of this release."""

PREVIEW_LEVELS = LEVELS
"""What `--preview-level` offers: also the next level while it is being built; there is none now.
Later releases may not open the data of such a level."""

PIECES = "pieces"
"""Receives large messages in pieces, and acknowledges each piece (`wire.pieces`)."""

FEATURES = (PIECES,)
"""The features of this release."""
