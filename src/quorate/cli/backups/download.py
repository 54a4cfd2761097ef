"""Downloads and checks a backup, trying several nodes until one provides it.

Followers are tried first. Whether a node is retried depends on how it failed (`_FailureKind`).
"""

import asyncio
import contextlib
import enum
import re
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

import click

from quorate.admin.access_advice import with_advice
from quorate.admin.backup_client import (
    BackupProgress,
    BackupRefusedError,
    BackupStalledError,
    backup_pieces,
    prepare_backup,
)
from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.admin.survey import Answer, ask_each, check_one_cluster, common_cluster, statuses_in
from quorate.archive.names import format_date
from quorate.cli.common.output_file import OutputFile
from quorate.cli.common.terminal import ProgressLine, format_bytes, format_share
from quorate.client.connection.access import Access
from quorate.client.connection.ask import (
    NO_NODE,
    AccessRefusedError,
    NoAnswerError,
    ServerConnection,
    UncheckedLoginError,
)
from quorate.node.backup_tasks import TAKING
from quorate.node.findings.date import date_error_ms, describe_difference
from quorate.protocol.status import NodeStatus
from quorate.runtime.clock import monotonic_us, wall_clock_ms
from quorate.storage.backup import cluster_in_file_name
from quorate.storage.backup_reader import NoBackupError, check_backup
from quorate.storage.errors import UnsupportedFormatError
from quorate.wire.errors import ProtocolError

WINDOW = 64
"""The number of pieces in flight: 4 MiB, which allows 80 MiB/s with a round trip of 50 ms."""
ANSWER_TIMEOUT_S = 15.0
"""After this time without a reply, the next node is tried."""
MAX_BROKEN_DOWNLOADS = 3
"""A node is not tried again after this number of its downloads have failed midway."""
_STATUS_TIMEOUT_S = 2.0
_PAUSE_S = 0.5


class SavedBackup(NamedTuple):
    """A backup that is checked and durable."""

    path: Path
    cluster_id: str
    last_index: int
    """The index of the last entry that it covers."""
    size: int
    """The file size in bytes."""
    server: str
    """The client address of the node that has sent it."""


class _FailureKind(enum.Enum):
    SILENT = enum.auto()
    """The node does not answer. It is retried only while another node may still succeed."""
    NOT_NOW = enum.auto()
    """The node is busy, or has no majority."""
    BROKEN = enum.auto()
    """The node began to send a backup, but it arrived incomplete or damaged."""
    REFUSED = enum.auto()
    """Another attempt would end the same way."""


class _AttemptError(Exception):
    """A node failed to provide a backup. The message names the node and the reason."""

    def __init__(self, kind: _FailureKind, text: str) -> None:
        super().__init__(text)
        self.kind = kind


def download_backup(
    servers: Sequence[str],
    access: Access,
    path: Path,
    *,
    timeout_s: float,
    may_replace: bool = True,
) -> SavedBackup:
    """Saves a checked backup with every write that was acknowledged before this call.

    It shows its progress if standard error is a terminal, and leaves no file if it fails.

    Args:
        path: the file, or an existing directory to create it in.
        timeout_s: how long to wait without progress. The whole download may take longer.

    Raises:
        CommandFailure: no node has given a backup, or it cannot be written.
    """
    with (
        contextlib.closing(OutputFile(path, may_replace=may_replace)) as file,
        contextlib.closing(ProgressLine()) as line,
    ):
        line.show("asking the nodes")
        in_order = asyncio.run(_followers_first(servers, access, timeout_s))
        check_one_cluster(servers, access)  # also for a user that may not read the status
        return _Download(access, file, line, timeout_s).run(in_order)


async def _followers_first(servers: Sequence[str], access: Access, timeout_s: float) -> list[str]:
    """Sorts followers first. Keeps the given order if the user may not read statuses."""
    answers = await ask_each(servers, timeout_s=min(timeout_s, _STATUS_TIMEOUT_S), access=access)
    common_cluster(statuses_in(answers))
    _warn_of_wrong_date(answers)
    ranks = {server: _rank(answer) for server, answer in zip(servers, answers, strict=True)}
    return sorted(ranks, key=ranks.__getitem__)


def _warn_of_wrong_date(answers: Sequence[Answer]) -> None:
    errors_ms = (date_error_ms(status) for status in answers if isinstance(status, NodeStatus))
    if ahead_ms := next(filter(None, errors_ms), 0):
        click.echo(
            f"quorate: warning: the cluster's Unix time is {describe_difference(ahead_ms)} the "
            "clocks of its nodes, and so are the expiry times in this copy: run `quorate date`",
            err=True,
        )


def _rank(answer: Answer) -> int:
    if not isinstance(answer, NodeStatus):
        return 3 if isinstance(answer, AccessRefusedError) else 4
    if answer.leader is None or answer.snapshot_receiving or answer.snapshot_restoring:
        return 2
    return 1 if answer.role == "leader" else 0


def _no_backup(failures: dict[str, _AttemptError], when: str) -> CommandFailure:
    reasons = "; ".join(map(str, failures.values()))
    is_refused = any(error.kind is _FailureKind.REFUSED for error in failures.values())
    status = ExitStatus.FAILED if is_refused else ExitStatus.UNAVAILABLE
    if all(error.kind is _FailureKind.SILENT for error in failures.values()):
        reasons += ". Start a node, or correct --servers"
    return CommandFailure(f"no node has given a backup{when}: {reasons}", status)


class _Download:
    """Downloads into one file. Each attempt starts with an empty file."""

    def __init__(
        self, access: Access, file: OutputFile, line: ProgressLine, timeout_s: float
    ) -> None:
        self._access = access
        self._file = file
        self._line = line
        self._timeout_s = timeout_s
        self._has_begun = False

    def run(self, servers: list[str]) -> SavedBackup:
        """Tries the nodes in turn, and repeats that while one of them may still succeed."""
        failures: dict[str, _AttemptError] = {}
        broken: Counter[str] = Counter()
        waiting_since = monotonic_us()
        while True:
            for server in servers:
                try:
                    return self._attempt(server)
                except _AttemptError as error:
                    failures[server] = error
                if failures[server].kind is _FailureKind.BROKEN:
                    broken[server] += 1
                    waiting_since = monotonic_us()
            servers = [
                server
                for server in servers
                if failures[server].kind is not _FailureKind.REFUSED
                and broken[server] < MAX_BROKEN_DOWNLOADS
            ]
            if all(failures[server].kind is _FailureKind.SILENT for server in servers):
                raise _no_backup(failures, "")
            if monotonic_us() - waiting_since >= self._timeout_s * 1e6:
                raise _no_backup(failures, f" within {self._timeout_s:g} s (--timeout)")
            time.sleep(_PAUSE_S)

    def _attempt(self, server: str) -> SavedBackup:
        """Saves the backup of one node, or raises `_AttemptError`."""
        self._file.clear()
        self._has_begun = False
        try:
            with self._classified_errors(server):
                size = asyncio.run(self._receive(server))
                self._line.show(f"checking {format_bytes(size)}")
                with self._file.reading() as content:
                    cluster_id, covered = check_backup(content, "its backup")
        except _AttemptError as error:
            self._line.show(str(error))
            raise
        date = re.sub(r"[-:]|\.\d+", "", format_date(wall_clock_ms()))
        name = f"{cluster_in_file_name(cluster_id)}-{date}-index-{covered.index}.tar"
        path = self._file.publish(name)
        return SavedBackup(path, cluster_id, covered.index, size, server)

    async def _receive(self, server: str) -> int:
        """Writes the node's backup to the file; returns its size."""
        answer_timeout_s = min(self._timeout_s, ANSWER_TIMEOUT_S)
        connection = ServerConnection(server, self._access, timeout_s=answer_timeout_s)
        with contextlib.closing(connection):
            await connection.open()
            backup = await prepare_backup(
                connection,
                timeout_s=self._timeout_s,
                on_progress=partial(self._show_progress, server),
            )
            received = 0
            async for piece in backup_pieces(connection, backup.size, window=WINDOW):
                self._file.append(piece)
                received += len(piece)
                self._line.update(f"{server} sends {format_share(received, backup.size)}")
        return backup.size

    def _show_progress(self, server: str, progress: BackupProgress) -> None:
        self._has_begun = True
        work = "takes a" if progress.stage == TAKING else "checks its"
        self._line.update(f"{server} {work} snapshot: {format_bytes(progress.done)}")

    @contextlib.contextmanager
    def _classified_errors(self, server: str) -> Iterator[None]:
        try:
            yield
        except AccessRefusedError as error:
            raise _AttemptError(_FailureKind.REFUSED, _explain_refusal(error)) from error
        except UncheckedLoginError as error:
            raise _AttemptError(_FailureKind.NOT_NOW, str(error)) from error
        except NoAnswerError as error:
            kind = _FailureKind.BROKEN if self._has_begun else _FailureKind.SILENT
            raise _AttemptError(kind, str(error)) from error
        except BackupRefusedError as error:
            raise self._error_of_reply(server, error) from error
        except BackupStalledError as error:
            raise _AttemptError(_FailureKind.REFUSED, f"{server} answers, but {error}") from error
        except ProtocolError as error:
            raise _AttemptError(_FailureKind.REFUSED, f"{server} {NO_NODE}") from error
        except NoBackupError as error:
            raise _AttemptError(
                _FailureKind.BROKEN, f"{server} has answered, but {error}"
            ) from error
        except UnsupportedFormatError as error:
            text = f"{server} runs a later release: use the `quorate` command of that release"
            raise _AttemptError(_FailureKind.REFUSED, text) from error

    def _error_of_reply(self, server: str, error: BackupRefusedError) -> _AttemptError:
        code, text = error.reply.code, error.reply.text
        if text.startswith("unknown command"):
            return _AttemptError(_FailureKind.REFUSED, f"{server} {NO_NODE}")
        if code == "UNAVAILABLE":
            text = "cannot confirm with a majority that its data is current: see `quorate explain`"
            return _AttemptError(_FailureKind.NOT_NOW, f"{server} {text}")
        kind = _FailureKind.REFUSED
        if code == "TRYAGAIN":
            kind = _FailureKind.NOT_NOW
        elif code == "ERR" and self._has_begun:  # this process has stalled, and the backup ended
            kind = _FailureKind.BROKEN
        return _AttemptError(kind, f"{server} refuses: {text}")


def _explain_refusal(error: AccessRefusedError) -> str:
    if "NOPERM" not in str(error) or "User call_password " in str(error):
        return with_advice(error)
    return f"{error} (a backup needs a --user with +quorate.snapshot and +acl|setuser)"
