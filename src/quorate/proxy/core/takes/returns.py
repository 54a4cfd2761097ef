"""Puts back the jobs of takes that have reached no client.

A return has no time limit, so it outlasts any outage. In a full cluster it waits for room, unless
it guards a key: the consumers that wait for that key might be the only ones who could make room.
"""

from functools import partial
from typing import Any

from quorate.client.core.engine.interface import DriverCall
from quorate.client.core.pipelines.replies import RawParser
from quorate.client.core.pipelines.requests import IN_SESSION, LinkRequest
from quorate.client.core.pops import error_in
from quorate.proxy.core.links.shared import ProxyHost, ProxyLinks
from quorate.proxy.core.takes.journal import Journal
from quorate.proxy.core.takes.stream_entries import StreamEntries
from quorate.proxy.core.takes.take import OpenTakes, Take, TakeStage


class Returns:
    """Ends the stage `RETURNING`, for the takes of all clients."""

    def __init__(self, host: ProxyHost, links: ProxyLinks, journal: Journal | None) -> None:
        self.takes = OpenTakes(links.route, journal, self._add)
        self.entries = StreamEntries(host, links.route.cluster.outages, journal)
        self._host, self._links = host, links
        self._due: list[Take] = []
        self._followed: list[LinkRequest] = []

    @property
    def is_idle(self) -> bool:
        return not (self.takes.unsettled or any(each.is_in_progress for each in self._followed))

    @property
    def is_empty(self) -> bool:
        """Whether no command has to wait, or to be answered with missed entries."""
        return not self.takes.guarded_keys and not self.entries.missed

    def follow(self, write: LinkRequest) -> None:
        """Awaits a write with which a worker itself returns a job, after the worker's timeout."""
        self._followed = [*[each for each in self._followed if each.is_in_progress], write]

    def _add(self, take: Take) -> None:
        if not self._due:
            self._host.call_later(0, self._send_due)
        self._due.append(take)

    def _send_due(self) -> None:
        """Starts with the newest take, so that a list regains its order."""
        due, self._due = self._due, []
        for take in sorted(due, key=lambda each: -each.number):
            self._send(take)

    def _send(self, take: Take) -> None:
        value = RawParser().receive(take.reply)[0].value if take.reply else None
        kind, take.reply = take.kind, b""
        if kind.undo is None:
            self.entries.keep(take.profile, take.command, value)
        if kind.undo is None or (undo := kind.undo(take.command, value)) is None:
            take.finish_return()
            return
        write = LinkRequest([undo], IN_SESSION, take.profile, None, take.generation)
        write.records, write.is_put_back = {0: take}, not kind.guarded_keys(take.command)
        if take.record is not None and take.record.journal is not self.takes.journal:
            # If two journals shared a batch, recovering one could free the other one's replies.
            write.batch_group = take.record.journal
        call = DriverCall(write, None, partial(_end_return, take))
        self._links.for_data.get(take.profile).submit(call)


def _end_return(take: Take, result: Any) -> None:  # noqa: ANN401 - replies or an exception
    if take.stage == TakeStage.LOST:
        return
    if (error := result if isinstance(result, Exception) else error_in(result[0].value)) is None:
        take.finish_return()
    else:
        take.lose(error)
