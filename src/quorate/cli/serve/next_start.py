"""Checks whether a running node could restart with its current configuration files.

The options of `quorate serve` are reread with the same code that runs at startup, and checked as
by `--check`. So a bad edit is found while the node is still running, and `quorate upgrade --check`
does not allow its restart.
"""

from collections.abc import Callable
from pathlib import Path

import click

from quorate.runtime.clock import monotonic_us
from quorate.server.config import ServerConfig, check_identity
from quorate.server.file_checks import why_not_own
from quorate.server.start_checks import check_node
from quorate.storage.identity import Identity

_READ_AGAIN_US = 60_000_000
"""The interval between reads while no file changes and there is no problem."""

ReadOptions = Callable[[], tuple[ServerConfig, list[Path]]]
"""Returns the configuration and its source files, or raises the error that startup would raise."""


class NextStartReader:
    """Implements `NextStart`: finds out whether the node would start again.

    `running` is the configuration of this start, which was read from `files`.
    """

    def __init__(self, running: ServerConfig, files: list[Path], read_options: ReadOptions) -> None:
        self._running = running
        self._files = files
        self._read_options = read_options
        # A pipe can be read only once.
        self._is_repeatable = all(file.is_file() for file in files)
        self.tls = running.tls
        self.admin_password = running.settings.admin_password
        self._problem = ""
        self._stamps: list[object] | None = None
        self._due_us = 0

    def find_problem(self, identity: Identity) -> str:
        if not self._files or not self._is_repeatable:
            return ""
        tls_files = () if self.tls is None else filter(None, self.tls.find_files(identity.node))
        stamps = [_stamp(file) for file in (*self._files, *tls_files)]
        if stamps != self._stamps or self._problem or monotonic_us() >= self._due_us:
            self._stamps, self._due_us = stamps, monotonic_us() + _READ_AGAIN_US
            self._problem = self._read(identity)
        return self._problem

    def _read(self, identity: Identity) -> str:
        try:
            config, self._files = self._read_options()
            check_identity(config, identity)
            # `FileWatch` reports problems with the files that the node is using.
            if _resources(config) != _resources(self._running):
                check_node(config)
        except click.ClickException as error:
            return error.format_message()
        except Exception as error:  # noqa: BLE001 - whatever ends a start must not end this node
            return str(error)
        self.tls, self.admin_password = config.tls, config.settings.admin_password
        return self._why_other_directory(config, identity) or self._why_no_tls(config)

    def _why_other_directory(self, config: ServerConfig, identity: Identity) -> str:
        is_same = config.data_dir == self._running.data_dir
        problem = "" if is_same else why_not_own(Path(config.data_dir), identity)
        return problem and f"the new data_dir does not hold this node's data ({problem})"

    def _why_no_tls(self, config: ServerConfig) -> str:
        running = self._running.tls
        if running is None or running.mode != "require" or config.tls is not None:
            return ""
        return "they do not enable TLS, which the cluster requires now"


def _resources(config: ServerConfig) -> object:
    """Returns the options that name a directory, a certificate or an address."""
    addresses = (config.client_sockets, config.peer_sockets, config.listen_http, config.unix_socket)
    return config.data_dir, config.tls, config.peer_address, addresses


def _stamp(file: Path) -> object:
    """Returns a value that changes with the file's content and permissions."""
    try:
        found = file.stat()
    except OSError as error:
        return error.errno
    return found.st_ino, found.st_size, found.st_ctime_ns
