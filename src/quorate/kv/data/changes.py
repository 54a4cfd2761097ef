"""What a database remembers for `WATCH`. Snapshots hold it."""

import msgspec


class Changes(msgspec.Struct, array_like=True, forbid_unknown_fields=True):
    """When the keys of a database changed last: the indices of entries.

    Attributes:
        of_all: the entry that replaced all keys, or 0.
        of_some: by the first bits of the hash of a key.
    """

    of_all: int = 0
    of_some: dict[int, int] = msgspec.field(default_factory=dict)

    def copy(self) -> "Changes":
        """Returns the changes as of now, without those of level 1, which has no indices."""
        return Changes(self.of_all, {place: at for place, at in self.of_some.items() if at > 0})
