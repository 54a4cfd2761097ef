"""What a state machine learns when its data begins a new cluster, by a restore or a recovery.

The old cluster may have continued past this state, and clients remember what they saw there. So
numbers that must never repeat, such as fencing tokens, have to skip all that it may have issued.
"""

from typing import NamedTuple, Self

_FIELD_BYTES = 8


class NewHistory(NamedTuple):
    """The circumstances in which a new cluster was made.

    Attributes:
        date_ms: the Unix time on the machine that made it.
        least_token: the operator's lower bound for its tokens; 0 if there is none.
    """

    date_ms: int
    least_token: int = 0

    def encode(self) -> bytes:
        """Returns the data of the entry that founds a recovered cluster."""
        return self.date_ms.to_bytes(_FIELD_BYTES) + self.least_token.to_bytes(_FIELD_BYTES)

    @classmethod
    def decode(cls, data: bytes) -> Self:
        """Decodes the result of `encode`. It never raises, whatever the bytes."""
        return cls(int.from_bytes(data[:_FIELD_BYTES]), int.from_bytes(data[-_FIELD_BYTES:]))
