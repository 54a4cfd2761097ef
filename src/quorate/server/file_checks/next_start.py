"""What a node would be started with next. The command line knows how to find that out."""

from typing import Protocol

from quorate.runtime.tls_settings import TlsSettings
from quorate.storage.identity import Identity


class NextStart(Protocol):
    """The options, as their files were when they could last be used.

    Attributes:
        tls: None for plain text.
        admin_password: None if there is none.
    """

    tls: TlsSettings | None
    admin_password: bytes | None

    def find_problem(self, identity: Identity) -> str:
        """Reads the options again; returns why the node would not start with them, or no text.

        It may block.
        """
