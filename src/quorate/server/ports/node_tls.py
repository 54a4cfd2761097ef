"""Keeps a running node's TLS current: reloads changed files and warns of expiring certificates."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import ssl
from collections.abc import Callable
from typing import TYPE_CHECKING
from weakref import WeakKeyDictionary

from quorate.node.findings.files import format_end
from quorate.protocol.addresses import parse_address
from quorate.protocol.status import CertificateStatus
from quorate.runtime.background import in_background, report_failure
from quorate.runtime.clock import wall_clock_ms
from quorate.runtime.files.secret_files import SecretFileError, read_secret_file
from quorate.runtime.tls.session import TlsSession, is_from_node
from quorate.runtime.tls_settings import CertificateError, TlsSettings
from quorate.wire.peer_certificate import Certificate, why_unproven

if TYPE_CHECKING:
    from quorate.runtime.tls.contexts import TlsContexts

CHECK_FILES_S = 1.0
"""How often the files are checked for changes."""
_DAY_MS = 86_400_000

log = logging.getLogger("quorate")


class NodeTls:
    """The present TLS contexts of one node. An open connection keeps its original context.

    Raises:
        CertificateError: the files cannot be used.
    """

    def __init__(self, settings: TlsSettings, node: int, peer_address: str) -> None:
        self.settings = settings
        self._node = node
        self._host = parse_address(peer_address).host
        self._cluster_id = ""
        self._contents = self._read_contents()
        self.contexts = self._load()
        self.problem = ""
        """Why the files now on disk cannot be used; empty if they can."""
        self._is_reload_due = asyncio.Event()
        self._next_warning_ms = 0
        self._clients: WeakKeyDictionary[asyncio.Transport, Certificate] = WeakKeyDictionary()
        self._watching: asyncio.Task[None] | None = None

    @property
    def accepts_plain_text(self) -> bool:
        """Whether clients and other nodes may connect without TLS."""
        return self.settings.mode != "require"

    def from_clients(self, hello: bytes) -> ssl.SSLContext | None:
        """Returns the context for a connection to the client port; None if it needs more bytes."""
        contexts = self.contexts
        is_node = contexts.from_clients is not contexts.from_nodes and is_from_node(hello)
        if is_node is None:
            return None
        return contexts.from_nodes if is_node else contexts.from_clients

    def end_when_distrusted(self, transport: asyncio.Transport, session: TlsSession) -> None:
        """Ends a client's connection as soon as its certificate is no longer trusted."""
        if session.has_certificate:
            self._clients[transport] = session.certificate()
            self._end_if_distrusted(transport)  # the handshake may have begun before a reload

    def _end_if_distrusted(self, transport: asyncio.Transport) -> None:
        certificate = self._clients[transport]
        if not transport.is_closing() and self.contexts.trust.why_withdrawn(certificate):
            transport.abort()

    def to_peers(self) -> ssl.SSLContext | None:
        """Returns the context for a link to another node; None for plain text."""
        return None if self.settings.mode == "allow" else self.contexts.to_peers

    def as_client(self) -> ssl.SSLContext | None:
        """Returns the context for the client port of another node; None for plain text."""
        return None if self.settings.mode == "allow" else self.contexts.as_client

    def statuses(self) -> tuple[CertificateStatus, ...]:
        """Returns when the certificates in use expire."""
        return self.contexts.statuses

    def expiry_warnings(self) -> list[str]:
        now_ms = wall_clock_ms()
        return [
            f"{each.file} ({each.subject}) {'expires' if each.expires_ms > now_ms else 'expired'} "
            f"{format_end(each)}: renew it. New connections fail from then on"
            for each in self.contexts.statuses
            if each.is_due(now_ms)
        ]

    def why_not_valid_for(self, client_address: str) -> str:
        """Returns why clients would reject the certificate at this address; empty if none would."""
        host, files = parse_address(client_address).host, self.settings.find_files(self._node)
        if self.contexts.public.holds_host(host):
            return ""
        return (
            f"{files.public_cert or files.cert} is not valid for {host}, to which the node sends "
            "its clients: issue it for that host too"
        )

    def set_cluster(self, cluster_id: str) -> None:
        """Requires the current certificate and later ones to identify the node in this cluster.

        Raises:
            CertificateError: the present one does not.
        """
        self._cluster_id = cluster_id
        self._check_proof(self.contexts.own)

    def watch(self, on_change: Callable[[], None]) -> None:
        """Watches the files until `close`, and calls `on_change` after each reload."""
        self._watching = asyncio.create_task(self._watch(on_change))
        self._watching.add_done_callback(report_failure)

    def reload(self) -> None:
        """Reloads the files at once, even if they have not changed."""
        self._is_reload_due.set()

    def close(self) -> None:
        """Stops watching the files."""
        if self._watching is not None:
            self._watching.cancel()
            self._watching = None  # the task references the node, which a later run replaces

    async def _watch(self, on_change: Callable[[], None]) -> None:
        last_problem = ""
        while True:
            self._warn_of_expiry()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(CHECK_FILES_S):
                    await self._is_reload_due.wait()
            is_forced = self._is_reload_due.is_set()
            self._is_reload_due.clear()
            try:
                if await self._use_new_files(is_forced=is_forced):
                    on_change()
            except CertificateError as error:
                # Certificate and key are replaced one after the other, so one failure is normal.
                if is_forced or str(error) == last_problem != self.problem:
                    self.problem = str(error)
                    log.warning("still using the previous TLS files: %s", error)
                last_problem = str(error)
            else:
                last_problem = self.problem = ""

    async def _use_new_files(self, *, is_forced: bool) -> bool:
        contents = await in_background(self._read_contents)
        if contents == self._contents and not is_forced:
            return False
        self.contexts = await in_background(self._load)
        self._contents, self._next_warning_ms = contents, 0
        for transport in [*self._clients]:
            self._end_if_distrusted(transport)
        validities = [
            f"{status.file} is valid until {format_end(status)}"
            for status in self.contexts.statuses
            if status.kind in {"node", "public"}
        ]
        log.info("reloaded the TLS files: %s", ", and ".join(validities))
        return True

    def _read_contents(self) -> list[bytes]:
        contents = []
        for path in filter(None, self.settings.find_files(self._node)):
            try:
                contents.append(read_secret_file(path))
            except SecretFileError:  # `_load` reports it
                contents.append(b"")
        return contents

    def _load(self) -> TlsContexts:
        # A node without TLS saves the time and memory of importing `cryptography`.
        from quorate.runtime.tls.contexts import load_contexts  # noqa: PLC0415

        files = self.settings.find_files(self._node)
        contexts = load_contexts(files, authenticates_clients=self.settings.authenticates_clients)
        if self._cluster_id:
            self._check_proof(contexts.own)
        return contexts

    def _check_proof(self, own: Certificate) -> None:
        reason = why_unproven(own, self._cluster_id, self._node, [self._host])
        if reason is not None:
            raise CertificateError(f"{self.settings.find_files(self._node).cert}: {reason}")

    def _warn_of_expiry(self) -> None:
        now_ms = wall_clock_ms()
        if now_ms < self._next_warning_ms:
            return
        for warning in self.expiry_warnings():
            self._next_warning_ms = now_ms + _DAY_MS
            log.warning(warning)
