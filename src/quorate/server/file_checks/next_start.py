"""The options that a node's next start would use. The command line implements this."""

from typing import Protocol

from quorate.runtime.tls_settings import TlsSettings
from quorate.storage.identity import Identity


class NextStart(Protocol):
    """The options from the last reading of their files that succeeded.

    Attributes:
        tls: None for plain text.
        admin_password: None if there is none.
    """

    tls: TlsSettings | None
    admin_password: bytes | None

    def find_problem(self, identity: Identity) -> str:
        """Reads the options again; returns why the node would not start with them, or "".

        It may block.
        """
