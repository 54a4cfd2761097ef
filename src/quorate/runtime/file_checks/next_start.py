"""What a node would be started with next. The command line knows how to find that out."""

from collections.abc import Callable
from typing import NamedTuple, TypeAlias

from quorate.runtime.tls_settings import TlsSettings
from quorate.storage.identity import Identity


class NextStart(NamedTuple):
    """The options as their files are now.

    Attributes:
        problem: why the node would not start with them; empty if it would.
        tls: its settings.
        admin_password: None if there is none, or if it is not known.
    """

    problem: str
    tls: TlsSettings | None
    admin_password: bytes | None


ReadNextStart: TypeAlias = Callable[[Identity], NextStart]
"""Takes the identity of the running node. It may block."""
