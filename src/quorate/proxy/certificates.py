"""TLS for the proxy's connections to nodes. Changed certificates are reloaded without a restart."""

import asyncio
import contextlib
import logging
import ssl
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from quorate.client.connection.access import client_context
from quorate.client.connection.blocking import BlockingConnection
from quorate.client.drivers.dialer import Dialed, Dialer
from quorate.runtime.background import in_background
from quorate.runtime.files.secret_files import SecretFileError, read_secret_file
from quorate.server.ports.node_tls import CHECK_FILES_S

if TYPE_CHECKING:
    from quorate.runtime.tls.chains import CurrentTrust

TlsFiles = Callable[[], Sequence[Path | None]]
"""Returns the current arguments of `client_context`."""

log = logging.getLogger("quorate")


class Certificates:
    """The TLS context for new links. An open link stays for as long as its node is trusted."""

    def __init__(self, context: ssl.SSLContext | None, find_files: TlsFiles) -> None:
        self.context = context
        """None for plain text."""
        self._find_files = find_files
        self._paths = find_files()
        self._loaded = self._read_contents()
        self._is_reload_due = asyncio.Event()
        self._trust: CurrentTrust | None = None  # since the first reload
        self._checked_with: dict[BlockingConnection, CurrentTrust | None] = {}

    def add(self, connection: BlockingConnection) -> None:
        """Watches a connection that has just been made with `context`."""
        if self.context is not None:
            self._checked_with[connection] = self._trust

    def reload(self) -> None:
        """Reloads the files at once, even if they have not changed."""
        if self.context is None:
            log.info(
                "SIGHUP: there are no certificates to reload. Options are read only at startup"
            )
        self._is_reload_due.set()

    async def follow(self) -> None:
        """Reloads the files when they have changed, until it is cancelled."""
        if self.context is None:
            return
        last_seen = self._loaded
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(CHECK_FILES_S):
                    await self._is_reload_due.wait()
            is_forced = self._is_reload_due.is_set()
            self._is_reload_due.clear()
            contents = await in_background(self._read_contents)
            # A certificate and its key are replaced one after the other, so wait until two
            # consecutive checks see the same contents.
            if is_forced or contents == last_seen != self._loaded:
                await self._load()
                self._loaded = contents
            last_seen = contents
            self._end_distrusted()

    def _end_distrusted(self) -> None:
        """Runs repeatedly, because a handshake with the previous files may end after a reload."""
        trust = self._trust
        for connection, earlier in [*self._checked_with.items()]:
            if connection.fileno() < 0:
                del self._checked_with[connection]
            elif trust and trust is not earlier and (certificate := connection.certificate()):
                self._checked_with[connection] = trust
                if trust.why_withdrawn(certificate):
                    connection.interrupt()

    async def _load(self) -> None:
        try:
            self.context, self._trust = await in_background(self._read_files)
        except ValueError as error:
            log.warning("keeping the previous TLS certificates: %s", error)
        else:
            log.info("reloaded the TLS certificates; new connections to nodes use them")

    def _read_files(self) -> tuple[ssl.SSLContext, CurrentTrust]:
        """Builds a context. An optional certificate or revocation list, once used, must remain."""
        # A proxy that never reloads saves the time and memory of importing `cryptography`.
        from quorate.runtime.tls.chains import CurrentTrust  # noqa: PLC0415
        from quorate.runtime.tls.loading import Trust  # noqa: PLC0415

        pairs = zip(self._find_files(), self._paths, strict=True)
        paths = [found or earlier for found, earlier in pairs]
        ca, _, _, crl = paths
        loaded = client_context(*paths), CurrentTrust(Trust.read(ca, crl))
        self._paths = paths
        return loaded

    def _read_contents(self) -> list[bytes]:
        contents = []
        for path in filter(None, self._find_files()):
            try:
                contents.append(read_secret_file(path) if path.is_file() else b"")  # not a pipe
            except SecretFileError:  # `_load` reports it
                contents.append(b"")
        return contents


class CertifiedDialer(Dialer):
    """Makes each connection with the latest certificates."""

    def __init__(self, certificates: Certificates, timeout_us: int) -> None:
        super().__init__(None, timeout_us)
        self._certificates = certificates

    def tls(self) -> ssl.SSLContext | None:
        return self._certificates.context

    async def dial(self, server: str) -> Dialed:
        dialed = await super().dial(server)
        self._certificates.add(dialed.connection)
        return dialed
