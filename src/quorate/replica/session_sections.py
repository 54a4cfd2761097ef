"""The snapshot format of the session table."""

import msgspec

from quorate.replica.session import Session
from quorate.replica.settings import SessionLimits


class FrozenSessions(dict[int, Session | None]):
    """The sessions as they were when a snapshot started, by id, in table order.

    A session that is about to change is replaced here by a copy. A session that has already been
    written to the snapshot is replaced by None.
    """


class SavedSession(msgspec.Struct, array_like=True):
    """The attributes of a `Session`, in the order of its constructor."""

    id: int
    owner: int
    incarnation: int
    last_active_ms: int
    acked: int = 0
    last_seq: int = 0
    reply_bytes: int = 0
    stored: dict[int, tuple[int, bytes]] = msgspec.field(default_factory=dict)


class SessionSection(msgspec.Struct, frozen=True, array_like=True):
    """A part of the session table; the session that was idle longest comes first.

    A session with many replies is spread over several sections.
    """

    limits: SessionLimits
    sessions: list[SavedSession]
