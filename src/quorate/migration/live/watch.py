"""Watches the source of a live import for failover and shutdown, in a separate thread.

In both cases Redis waits for its replicas, which include the import. The import must therefore
react quickly, even while it is loading a snapshot or waiting for the cluster:

* `SHUTDOWN` waits until all replicas have acknowledged everything, which the import never does (see
  `feed`). So the import closes its replication link during a shutdown.
* Redis rejects `FAILOVER` when it has no replica. If the import is the only replica, Redis accepts
  the command and pauses all writes forever. So the import aborts the failover.
"""

import re
import threading
import time

from quorate.migration.connection import ImportConnection
from quorate.migration.reports import ImportFailedError
from quorate.migration.source import FIRST_REPLY_S, Source, fields_of

POLL_S = 0.2
SENTINEL_DELAY_S = 60.0
"""How long Sentinel may take to demote the old master after promoting a replica.

This includes up to 30 s of waiting for the import, until Sentinel considers it unreachable.
"""
MAX_DEPARTED_REPLICAS = 100

_INFO_COMMANDS = [[b"info", b"server"], [b"info", b"replication"]]
_REPLICA = re.compile(r"ip=([^,]*),port=([1-9]\d*),")
"""Matches real replicas only. An import is listed with port 0."""


class SourceWatch:
    """Polls the source's state from `start` until `close`."""

    def __init__(self, source: Source) -> None:
        self.is_shutting_down = False
        """Whether the source is waiting for its replicas in order to shut down. Read-only."""
        self.has_aborted_failover = False
        self._source = source
        """The thread opens its own connection, using only this source's `address` and `access`."""
        self._lock = threading.Lock()
        self._replicas: set[str] = set()
        self._departed_at: dict[str, float] = {}
        self._had_replicas = False  # as of the last poll outside a failover
        self._failure: ImportFailedError | None = None
        self._closing = threading.Event()
        self._thread = threading.Thread(target=self._run, name="watch", daemon=True)

    def start(self) -> None:
        self._note_replicas(self._source.info(b"replication"))
        self._thread.start()

    def close(self) -> None:
        self._closing.set()

    def check(self) -> None:
        """Raises an error if the operator must intervene on the source."""
        if self._failure is not None:
            raise self._failure

    def departed_replicas(self) -> list[str]:
        """Returns the replicas that left the source during the import and have not returned."""
        with self._lock:
            return list(self._departed_at)

    def doubt(self) -> str | None:
        """Returns a reason why a quiet source's writers may resume later or elsewhere, or None."""
        info = self._source.info(b"server") | self._source.info(b"replication")
        self._note_replicas(info)
        if "shutdown_in_milliseconds" in info:
            return "the source is shutting down"
        if _is_failing_over(info):
            return "the source has paused its writers for a FAILOVER"
        with self._lock:
            latest = max(self._departed_at.values(), default=None)
        is_recent = latest is not None and time.monotonic() < latest + SENTINEL_DELAY_S
        if is_recent and self._source.has_sentinels():
            return (
                "a replica has just left the source, and Sentinel may have made it the master, "
                f"which will be clear within {SENTINEL_DELAY_S:.0f} s"
            )
        return None

    def _note_replicas(self, info: dict[str, str]) -> None:
        replicas = _replicas_in(info)
        with self._lock:
            departed = self._departed_at | dict.fromkeys(self._replicas, time.monotonic())
            kept = [(name, at) for name, at in departed.items() if name not in replicas]
            self._replicas, self._departed_at = replicas, dict(kept[-MAX_DEPARTED_REPLICAS:])
            if not _is_failing_over(info):
                self._had_replicas = bool(replicas)

    def _run(self) -> None:
        while not self._closing.is_set():
            try:
                connection = ImportConnection(
                    self._source.address, self._source.access, FIRST_REPLY_S
                )
                try:
                    self._poll(connection)
                finally:
                    connection.close()
            except OSError:  # the other connections report a source that stays down
                self.is_shutting_down = False
                self._closing.wait(POLL_S)

    def _poll(self, connection: ImportConnection) -> None:
        while not self._closing.wait(POLL_S):
            server, replication = map(fields_of, connection.call(_INFO_COMMANDS))
            self.is_shutting_down = "shutdown_in_milliseconds" in server
            if not replication:  # an error reply, e.g. during a long script
                continue
            self._note_replicas(replication)
            is_waiting = replication.get("master_failover_state") == "waiting-for-sync"
            if is_waiting and not (self._replicas or self._had_replicas):
                self._abort_failover(connection)

    def _abort_failover(self, connection: ImportConnection) -> None:
        (reply,) = connection.call([[b"FAILOVER", b"ABORT"]])
        if not isinstance(reply, Exception):
            self.has_aborted_failover = True
        elif "No failover" not in str(reply):
            self._failure = ImportFailedError(
                "the source has no replica but the import, and holds all writes back for a "
                "FAILOVER that cannot finish: run `FAILOVER ABORT` there now. The import could "
                f"not run it: {str(reply).rstrip('.')}"
            )


def _is_failing_over(info: dict[str, str]) -> bool:
    return info.get("master_failover_state", "no-failover") != "no-failover"


def _replicas_in(info: dict[str, str]) -> set[str]:
    found = (_REPLICA.match(value) for name, value in info.items() if name.startswith("slave"))
    return {f"{each[1]}:{each[2]}" for each in found if each}
