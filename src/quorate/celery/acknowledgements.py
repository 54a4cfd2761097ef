"""Sends the acknowledgements of finished tasks in batches.

A *late* acknowledgement (Celery's `acks_late`) follows its task, which may run again after a crash
anyway. So it can wait for the consumer's next take, and share that log entry. If no take comes in
time, a thread sends it. The record of any other task is marked before its start (see `lost`), and
its removal can wait too.
"""

import time
from collections.abc import Callable, Iterable

import redis

from quorate.celery.leases import LeaseKeeper
from quorate.celery.shared import log
from quorate.celery.threads import NativeThread
from quorate.celery.unacked import UnackedMessages

MAX_DELAY_S = 0.05
"""Covers the time between two takes of short tasks, even if they store results."""
RETRY_PAUSE_S = 1.0


class LateAcknowledgements:
    """The finished messages whose records may still exist. Each keeps its lease meanwhile.

    A tag stays here while it is being sent. A take then sends it again, which is harmless, and
    ensures that the consumer never has more records than its prefetch limit. So there is no lock.

    Args:
        connect: called in the thread, which shares no connection with the consumer.
    """

    def __init__(self, connect: Callable[[], UnackedMessages], keeper: LeaseKeeper) -> None:
        self._keeper = keeper
        self._added_at: dict[str, float] = {}
        self._sent_at = 0.0  # by a take
        self._is_idle = False
        self._thread = NativeThread()
        self._thread.start(lambda: self._run(connect()))

    def add(self, tag: str) -> bool:
        """Returns False if the thread has stopped, so that the caller must send it."""
        self._added_at[tag] = time.monotonic()
        if self._is_idle:
            self._thread.wake()
        return not self._thread.is_stopping

    def begin_sending(self) -> list[str]:
        """Returns the tags for a take. The thread sends them too, unless `forget` follows soon."""
        self._sent_at = time.monotonic()
        return list(self._added_at.copy())

    def forget(self, tags: Iterable[str]) -> None:
        for tag in tags:
            self._keeper.release(tag)
            self._added_at.pop(tag, None)

    def close(self, unacked: UnackedMessages) -> None:
        """Stops the thread, and sends the rest on the caller's connections."""
        self._thread.stop()
        self._send(unacked)

    def _send(self, unacked: UnackedMessages) -> None:
        tags = list(self._added_at.copy())
        try:
            unacked.remove(tags)
        except redis.ResponseError as error:
            log.error("cannot acknowledge %d tasks, which will run again: %s", len(tags), error)
        self.forget(tags)

    def _run(self, unacked: UnackedMessages) -> None:
        while not self._thread.is_stopping:
            self._is_idle = True  # before the check, so that no tag goes unnoticed
            if not (times := self._added_at.copy().values()):
                self._thread.sleep()
                continue
            self._is_idle = False
            if (wait_s := max(min(times), self._sent_at) + MAX_DELAY_S - time.monotonic()) > 0:
                self._thread.sleep(wait_s)
                continue
            try:
                self._send(unacked)
            except Exception as error:  # noqa: BLE001 - later acknowledgements depend on this thread
                log.warning("cannot acknowledge tasks yet: %s", error)
                self._thread.sleep(RETRY_PAUSE_S)
        unacked.close()
