"""Acts as a replica of one Redis server, to receive its snapshot and then its changes.

The protocol is defined by Redis's `replication.c`. Redis disconnects a replica that reads slowly or
does not acknowledge. The snapshot is therefore written to a file as fast as it arrives. After that,
a thread copies the changes into a *spool*, a queue on disk.

The import must never be promoted to master:

* It does not send `REPLCONF listening-port`, so the source lists it with port 0. Sentinel cannot
  reach that port, and never promotes the import.
* `FAILOVER` ignores the port, and picks the first replica whose acknowledged offset equals the
  source's offset. So the import acknowledges an offset in the middle of a command, which the
  source's offset never equals. `WAIT` still works, because it sends one more command to request
  acknowledgements.
"""

import contextlib
import os
import re
import tempfile
import threading
import time
from collections import deque
from collections.abc import Iterator
from pathlib import Path
from typing import IO

from quorate.migration.connection import ImportConnection, is_refusal, reason_of
from quorate.migration.live.watch import SourceWatch
from quorate.migration.loader import ImportContext
from quorate.migration.reports import Console, ImportFailedError
from quorate.migration.source import (
    MAX_OUTAGE_S,
    RETRY_PAUSE_S,
    SILENCE_S,
    Source,
    SourcePosition,
    source_lost,
)
from quorate.transfer.rdb import read_records
from quorate.transfer.records import KeyRecord, Record
from quorate.transfer.replication import ChangeParser, ReplicatedChange

READ_BYTES = 64 * 1024
"""The maximum number of bytes of changes to apply at a time."""
_WAIT_S = 0.1

ACK_INTERVAL_S = 1.0
MAX_LINE_BYTES = 4096
_POLL_S = 0.02
_HANDSHAKE = [
    [b"REPLCONF", b"capa", b"eof", b"capa", b"psync2"],
    # Valkey sends no snapshot if it has a type that this version lacks. Redis rejects the command.
    [b"REPLCONF", b"version", b"9.2.0"],
]
_FULL_RESYNC = re.compile(rb"\+FULLRESYNC (\w+) (\d+)")
_SNAPSHOT_HEAD = re.compile(rb"\$(?:EOF:(?P<mark>.{40})|(?P<length>\d+))")
_SEE_LOG = "The source's log says why, such as its client-output-buffer-limit or a failed snapshot"
_TEMPORARY_REFUSALS = (b"-LOADING", b"-NOMASTERLINK", b"-BUSY")

SEGMENT_BYTES = 64 * 1024 * 1024
"""The size of each spool file. A fully read file is closed, which frees its disk space."""


class SourceFeed:
    """The replication stream from one source server.

    Call `synchronize` first, then read `snapshot`, and then read the changes.
    """

    def __init__(self, source: Source, context: ImportContext, directory: Path) -> None:
        self.source = source
        self.watch = SourceWatch(source)
        self._limit = context.spool_limit
        self._console = context.console
        self._spool = ChangeSpool(directory, context.spool_limit)
        self._link = _ReplicaLink(source, self._spool, self.watch)
        self._snapshot = tempfile.TemporaryFile(dir=directory)  # noqa: SIM115 - until `close`
        self.auxiliary: dict[bytes, bytes] = {}
        """The snapshot's auxiliary fields, once it has been read."""
        self._parser: ChangeParser | None = None
        self._read = 0
        self._postponed: list[ReplicatedChange] = []

    def close(self) -> None:
        self.disconnect()
        self.watch.close()
        self._spool.close()
        with contextlib.suppress(OSError):  # closing may flush to a full disk again
            self._snapshot.close()

    def disconnect(self) -> None:
        """Stops being a replica of the server."""
        self._link.close()

    def check(self) -> None:
        """Raises the error that stopped the replication stream, if any."""
        self._link.check()

    def synchronize(self) -> None:
        """Receives the snapshot, and starts spooling the changes that follow it."""
        self.watch.start()
        self._read = self._link.synchronize(self._snapshot, self._limit, self._console)

    def snapshot(self) -> Iterator[Record]:
        """Yields the snapshot's records. Can be called repeatedly until `begin_changes`."""
        self._snapshot.seek(0)
        for record in read_records(self._snapshot, self.auxiliary):
            if isinstance(record, KeyRecord) and record.is_first:
                self.source.check_owned((record.database, record.key))
            yield record

    def begin_changes(self) -> None:
        """Deletes the snapshot after it has been read, and prepares to read changes."""
        self._snapshot.close()
        database = max(0, int(self.auxiliary.get(b"repl-stream-db", 0)))
        self._parser = ChangeParser(self._read, database)

    def changes_before(self, position: SourcePosition) -> Iterator[list[ReplicatedChange]]:
        """Yields the changes up to a position, and none after it."""
        assert self._parser is not None
        self._link.check()
        if self._link.history not in position.histories or position.offset < self._read:
            raise ImportFailedError(
                f"the source {self.source.address} was restarted, or another server answers "
                "there now, as behind a load balancer"
            )
        changes, self._postponed = self._postponed, []
        yield changes
        while (behind := position.offset - self._read) > 0:
            self._link.check()
            self._console.show_progress(f"following: {behind:,} bytes behind")
            data = self._spool.read(min(behind, READ_BYTES), _WAIT_S)
            self._read += len(data)
            yield self._parser.receive(data)

    def postpone(self, changes: list[ReplicatedChange]) -> None:
        """Puts back the changes yielded last, so the next `changes_before` starts with them."""
        self._postponed = changes

    def acknowledge(self) -> None:
        """Tells the server that the cluster has all changes that were yielded."""
        assert self._parser is not None
        if not self._postponed:
            self._link.acknowledged = self._parser.offset


class ChangeSpool:
    """An on-disk queue of up to `limit` bytes, from the receiving thread to the applying thread.

    The files are unnamed, so no other user can open them, and they disappear when the process
    exits.
    """

    def __init__(self, directory: Path, limit: int) -> None:
        self._directory = directory
        self._limit = limit
        self._changed = threading.Condition()
        self._segments: deque[IO[bytes]] = deque()
        self._written = self._read = 0

    def close(self) -> None:
        while self._segments:
            self._segments.pop().close()

    def write(self, data: bytes) -> None:
        """Appends bytes. Raises `ImportFailedError` if full, or `OSError` if the disk fails."""
        with self._changed:
            if self._written + len(data) - self._read > self._limit:
                raise _spool_is_full(self._limit)
            rest = memoryview(data)
            while rest:
                position = self._written % SEGMENT_BYTES
                if position == 0:
                    self._segments.append(tempfile.TemporaryFile(dir=self._directory))  # noqa: SIM115
                descriptor = self._segments[-1].fileno()
                count = os.pwrite(descriptor, rest[: SEGMENT_BYTES - position], position)
                self._written += count
                rest = rest[count:]
            self._changed.notify()

    def read(self, most: int, timeout_s: float) -> bytes:
        """Removes and returns the next bytes; empty if none arrive in time."""
        with self._changed:
            if not self._changed.wait_for(lambda: self._read < self._written, timeout_s):
                return b""
            data = os.pread(self._segments[0].fileno(), most, self._read % SEGMENT_BYTES)
            self._read += len(data)
            if self._read % SEGMENT_BYTES == 0:
                self._segments.popleft().close()
            return data


def _spool_is_full(limit: int) -> ImportFailedError:
    return ImportFailedError(
        f"more than {limit:,} bytes from the source are waiting to be imported: raise "
        "--spool-limit, or import while the source has fewer writes"
    )


class _ReplicaLink:
    """The replication connection to the source."""

    def __init__(self, source: Source, spool: ChangeSpool, watch: SourceWatch) -> None:
        self.history = b"?"
        """The replication id of the source."""
        self.acknowledged = 0
        """The offset up to which the cluster has applied all changes. `WAIT` relies on this."""
        self._address = source.address
        self._access = source.access
        self._spool = spool
        self._watch = watch
        # Redis assumes offset 0 for a new replica, which is also the offset of a new source.
        self._least_acknowledged = 1 if source.position().offset == 0 else 0
        self._connection: ImportConnection | None = None
        self._buffer = b""
        self._received = 0  # the offset of the last byte in the spool
        self._has_changes = False
        self._failure: ImportFailedError | OSError | None = None
        self._closing = threading.Event()
        self._thread = threading.Thread(target=self._run, name="replica", daemon=True)

    def close(self) -> None:
        self._closing.set()
        if self._thread.is_alive():
            self._thread.join(ACK_INTERVAL_S)  # times out only if the thread is connecting
        elif self._connection is not None:
            self._connection.close()

    def check(self) -> None:
        """Raises the error that stopped the replication stream, if any."""
        if self._failure is not None:
            raise self._failure
        self._watch.check()

    def _acknowledgement(self) -> list[bytes]:
        return [b"REPLCONF", b"ACK", b"%d" % max(self._least_acknowledged, self.acknowledged - 1)]

    def _receive(self) -> bytes:
        """Receives more bytes of the handshake or the snapshot."""
        assert self._connection is not None
        if self._watch.is_shutting_down:
            raise ConnectionError("it is shutting down")
        return self._connection.receive()

    # ------------------------------------------------------------------ the snapshot

    def synchronize(self, file: IO[bytes], limit: int, console: Console) -> int:
        """Writes a snapshot of up to `limit` bytes, starts the thread, and returns the offset."""
        try:
            reply = self._request(b"-1", console)
            if (begun := _FULL_RESYNC.fullmatch(reply)) is None:
                raise ImportFailedError(
                    f"the source refuses PSYNC ({_text(reply)}). If it is a managed service or a "
                    "proxy, import an .rdb file from it; otherwise let the user run +psync and "
                    "+replconf"
                )
            self.history, self._received = begun[1], int(begun[2])
            line = self._line(console)
        except OSError as error:
            raise self._snapshot_lost(error) from None
        if (head := _SNAPSHOT_HEAD.fullmatch(line)) is None:
            raise ImportFailedError(f"the source sends no snapshot ({_text(line)}): see its log")
        self._copy_snapshot(head["mark"], int(head["length"] or 0), file, limit, console)
        offset = self._received
        self._thread.start()
        return offset

    def _copy_snapshot(
        self, mark: bytes | None, length: int, file: IO[bytes], limit: int, console: Console
    ) -> None:
        assert self._connection is not None
        size = 0
        while True:
            data = self._buffer
            if mark is None:
                end = min(len(data), length - size)
                is_complete = size + end == length
            elif is_complete := mark in data:
                end = data.index(mark)
            else:
                end = max(0, len(data) - len(mark))  # the rest may be the beginning of the mark
            size += end
            if max(size, length) > limit:
                raise _spool_is_full(limit)
            file.write(data[:end])
            if is_complete:
                self._buffer = data[end + len(mark or b"") :]
                return
            console.show_progress(f"receiving the snapshot: {size / 2**20:,.1f} MiB")
            try:
                self._buffer = data[end:] + self._receive()
            except OSError as error:
                raise self._snapshot_lost(error) from None

    def _snapshot_lost(self, error: OSError) -> ImportFailedError:
        failure = source_lost(self._address, error)
        if is_refusal(error) or self._watch.is_shutting_down:
            return failure
        return ImportFailedError(f"{failure}, before its snapshot was complete. {_SEE_LOG}")

    def _request(self, offset: bytes, console: Console | None = None) -> bytes:
        """Connects, and returns the reply to `PSYNC`."""
        if self._connection is not None:
            self._connection.close()
        self._connection = ImportConnection(self._address, self._access, SILENCE_S)
        self._buffer = b""
        self._connection.call(_HANDSHAKE)
        early = [self._acknowledgement()] * self._least_acknowledged
        self._connection.send([[b"PSYNC", self.history, offset], *early])
        return self._line(console)

    def _line(self, console: Console | None) -> bytes:
        """Returns the next line, skipping the empty lines Redis sends before a snapshot."""
        assert self._connection is not None
        while True:
            line, is_complete, rest = self._buffer.lstrip(b"\n").partition(b"\r\n")
            if is_complete or len(line) > MAX_LINE_BYTES:
                self._buffer = rest
                return line[:MAX_LINE_BYTES]
            if console is not None:
                console.show_progress("waiting for the source to make a snapshot")
            self._buffer = line + self._receive()

    # ------------------------------------------------------------------ the thread

    def _run(self) -> None:
        try:
            while not self._closing.is_set():
                self._receive_changes()
                assert self._connection is not None
                self._connection.close()
                self._resume()
        except (ImportFailedError, OSError) as failure:
            self._failure = failure
        finally:
            assert self._connection is not None
            self._connection.close()

    def _receive_changes(self) -> None:
        """Spools changes until the connection is lost or the source starts to shut down."""
        assert self._connection is not None
        connection, data = self._connection, self._buffer
        connection.timeout_s = _POLL_S
        reported, reported_at, heard_at = -1, 0.0, time.monotonic()
        while not self._closing.is_set():
            now = time.monotonic()
            if not self._has_changes:
                # If Redis's child process is killed after the snapshot (by `FLUSHALL`, for
                # example), Redis may send one more empty line before it closes the link. That line
                # does not count towards the replication offset.
                data = data.lstrip(b"\n")
            if data:
                self._has_changes = True
                self._spool.write(data)
                self._received, heard_at = self._received + len(data), now
            elif now - heard_at > SILENCE_S or self._watch.is_shutting_down:
                return
            try:
                # Report progress immediately, which also answers `REPLCONF GETACK`. Also report
                # periodically: before sending the first changes, Redis may wait for an
                # acknowledgement that arrives after its child process has exited.
                if reported != self.acknowledged or now - reported_at >= ACK_INTERVAL_S:
                    reported, reported_at = self.acknowledged, now
                    connection.send([self._acknowledgement()])
                data = connection.receive()
            except TimeoutError:
                data = b""
            except OSError:
                return

    def _resume(self) -> None:
        """Reconnects, and requests the changes after the last byte received."""
        deadline = time.monotonic() + MAX_OUTAGE_S
        while not self._closing.is_set():
            if self._watch.is_shutting_down:
                self._closing.wait(RETRY_PAUSE_S)
                continue
            try:
                reply = self._request(b"%d" % (self._received + 1))
            except OSError as error:
                if is_refusal(error):
                    raise source_lost(self._address, error) from None
                problem = reason_of(error)
            else:
                if reply.startswith(b"+CONTINUE"):
                    self.history = reply.partition(b" ")[2] or self.history
                    return
                if not reply.startswith(_TEMPORARY_REFUSALS):
                    raise ImportFailedError(
                        "the connection to the source was lost, and it does not send the changes "
                        f"since then ({_text(reply.partition(b' ')[0])}). If it was not restarted, "
                        "raise its repl-backlog-size. Its log says why it has closed the link, "
                        "such as its client-output-buffer-limit for replicas"
                    )
                problem = _text(reply)
            if time.monotonic() > deadline:
                raise source_lost(self._address, ConnectionError(problem))
            self._closing.wait(RETRY_PAUSE_S)


def _text(reply: bytes) -> str:
    return repr(reply.lstrip(b"+-")[:200].decode(errors="replace").strip())[1:-1]
