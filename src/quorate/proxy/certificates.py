"""TLS for the proxy's connections to nodes. Changed certificates are reloaded without a restart."""

import asyncio
import contextlib
import logging
import ssl
from collections.abc import Callable, Sequence
from pathlib import Path

from quorate.client.connection.access import client_context
from quorate.client.drivers.dialer import Dialer
from quorate.runtime.background import in_background
from quorate.runtime.files.secret_files import SecretFileError, read_secret_file
from quorate.server.ports.node_tls import CHECK_FILES_S

TlsFiles = Callable[[], Sequence[Path | None]]
"""Returns the current arguments of `client_context`."""

log = logging.getLogger("quorate")


class Certificates:
    """The TLS context for new links. An open link keeps the context that it began with."""

    def __init__(self, context: ssl.SSLContext | None, find_files: TlsFiles) -> None:
        self.context = context
        """None for plain text."""
        self._find_files = find_files
        self._paths = find_files()
        self._loaded = self._read_contents()
        self._is_reload_due = asyncio.Event()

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

    async def _load(self) -> None:
        try:
            self.context = await in_background(self._new_context)
        except ValueError as error:
            log.warning("keeping the previous TLS certificates: %s", error)
        else:
            log.info("reloaded the TLS certificates; new connections to nodes use them")

    def _new_context(self) -> ssl.SSLContext:
        """Builds a context. An optional certificate or revocation list, once used, must remain."""
        pairs = zip(self._find_files(), self._paths, strict=True)
        paths = [found or earlier for found, earlier in pairs]
        context = client_context(*paths)
        self._paths = paths
        return context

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
