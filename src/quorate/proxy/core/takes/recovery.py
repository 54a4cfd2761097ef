"""Finishes the takes in the `journal` of a proxy that has died on this machine.

The cluster cannot know that a proxy has died, since a partition looks the same. The next proxy can:
only its owner's death unlocks a journal. Recovery continues in that journal, so it may be killed
too.

If a command may have been executed, its session knows. Recovery sends a harmless read under the
command's sequence number. If that succeeds, the command is *fenced*: it was not executed, and never
will be. After `MISMATCH`, resending the command returns its stored reply. What was taken then
becomes a `Take` of this proxy, and is returned like any other.

Any proxy may return a pop. But guards and missed stream entries affect only one proxy's clients, so
a take that needs them waits for a proxy that serves one of the dead proxy's addresses.

Only a session's user can do this, and the journal has no passwords. So a record waits for a client
of its user. Meanwhile the journal stays unlocked, because another proxy may serve that user, or the
record's cluster.
"""

from collections.abc import Generator
from functools import partial
from typing import Any

from quorate.client.core.engine.route import Profile
from quorate.client.core.errors import AuthenticationError
from quorate.client.core.pipelines.errors import NoRouteError
from quorate.client.core.pipelines.replies import elements_of
from quorate.client.core.pipelines.requests import FREELY, LinkRequest, Words
from quorate.protocol.replies import ErrorReply
from quorate.proxy.core.counters import ProxyCounters
from quorate.proxy.core.links.shared import ProxyHost, ProxyLinks, user_of
from quorate.proxy.core.takes.journal import (
    Journal,
    JournalDirectory,
    JournalFile,
    Record,
    cluster_of,
)
from quorate.proxy.core.takes.kinds import UNDO, Kind, Kinds, without_attempt
from quorate.proxy.core.takes.take import OpenTakes, Take

SEARCH_INTERVAL_US = 1_000_000
MAX_AGE_US = 30 * 60 * 1_000_000
"""An older record is given up, because its application has probably dealt with the loss."""
REST_US = 30_000_000
"""A journal that this proxy cannot recover is read only this often, because it may be large."""
_UNLOCK_CHECK_US = 50_000
_PROBE = [b"DBSIZE"]
_FENCE = [b"LLEN", b"quorate:fence"]
"""A node that rejects this command still uses up its sequence number."""

_Steps = Generator[LinkRequest, Any]


class Recovery:
    """Looks for the journals of dead proxies, from its creation until `stop`."""

    def __init__(
        self,
        host: ProxyHost,
        links: ProxyLinks,
        takes: OpenTakes,
        kinds: Kinds,
        counters: ProxyCounters,
        directory: JournalDirectory | None,
    ) -> None:
        self._host, self._links, self._takes, self._kinds = host, links, takes, kinds
        self._counters, self._directory = counters, directory
        self._logins = {b"default": Profile()}  # by user
        self._held: dict[Journal, list[Record]] = {}
        self._started: set[Record] = set()
        self._rests: dict[str, int] = {}  # until when a file is not read again, by its name
        self._is_probing = False
        host.call_later(0, self._search_regularly)

    def note_login(self, profile: Profile) -> None:
        """Starts to recover a user's takes, before its client can use their keys."""
        user = user_of(profile)
        earlier, self._logins[user] = self._logins.get(user), profile
        if earlier is None or earlier.login != profile.login:
            self._rests = {}
            self._search()

    def stop(self) -> None:
        self._directory = None

    def close(self) -> None:
        """Deletes this proxy's journal if it is empty. The links may still use any other."""
        self.stop()
        if (own := self._takes.journal) is not None and not own.open_records:
            own.close()

    def _search_regularly(self) -> None:
        self._search()
        for journal in filter(None, [self._takes.journal, *self._held]):
            journal.renew()
        self._host.call_later(SEARCH_INTERVAL_US, self._search_regularly)

    def _search(self, *, is_cluster_up: bool = False) -> None:
        if (directory := self._directory) is None:
            return
        now = self._host.now()
        self._rests = {name: until for name, until in self._rests.items() if until > now}
        for file in directory.take_orphans():
            if file.name in self._rests:
                file.close(keep=True)
            else:
                self._open(file, directory, is_cluster_up=is_cluster_up)
        for records in self._held.values():
            self._start(self._startable(records))

    def _open(self, file: JournalFile, directory: JournalDirectory, *, is_cluster_up: bool) -> None:
        journal = Journal(directory, self._links.route.pin, self._counters)
        records = journal.load(file)
        if not file.is_original:
            self._give_up(len(records), "its journal is a copy, or the machine has restarted")
            file.close(keep=False)
            return
        startable = self._startable(records)
        if not startable:
            self._rests[file.name] = self._host.now() + REST_US
        elif is_cluster_up or all(map(self._may_return, records)):
            self._held[journal] = records
            self._host.call_later(0, partial(self._unlock_when_idle, journal))
            return
        elif not self._is_probing:  # in an outage, it would keep the journal from its successor
            self._is_probing = True
            probe = LinkRequest([_PROBE], FREELY, self._logins[startable[0].user])
            self._links.send_until_answered(probe, self._end_probe)
        journal.close()

    def _end_probe(self, _result: object) -> None:
        self._is_probing = False
        self._search(is_cluster_up=True)

    def _unlock_when_idle(self, journal: Journal) -> None:
        """Unlocks a journal as soon as nothing in it is in progress. Another proxy may need it."""
        if any(each.block and each in self._started for each in self._held[journal]):
            self._host.call_later(_UNLOCK_CHECK_US, partial(self._unlock_when_idle, journal))
        else:
            self._started.difference_update(self._held.pop(journal))
            journal.close()

    def _startable(self, records: list[Record]) -> list[Record]:
        """Returns the records for which this proxy can do something. Gives up those too old."""
        cluster, startable = cluster_of(self._links.route.pin), []
        for record in records:
            if record.block is None or record in self._started:
                continue
            if self._host.now() - record.written_at > MAX_AGE_US:
                record.close()
                self._give_up(1, "no proxy has served its user, cluster or address for 30 minutes")
            elif record.user not in self._logins or cluster not in {None, record.cluster}:
                continue
            elif record.place or self._may_return(record):
                startable.append(record)
        return startable

    def _start(self, records: list[Record]) -> None:
        by_user: dict[bytes, list[Record]] = {}
        for record in records:
            by_user.setdefault(record.user, []).append(record)
        for user, own in by_user.items():
            self._started.update(own)
            self._advance(self._recover(self._logins[user], own), None)

    def _kind_of(self, record: Record) -> Kind | None:
        is_undo = record.has_taken and not record.reply
        return UNDO if is_undo else self._kinds.of(without_attempt(record.command))

    def _guarded_keys(self, record: Record) -> list[bytes]:
        kind = self._kind_of(record)
        return [] if kind is None else kind.guarded_keys(without_attempt(record.command))

    def _may_return(self, record: Record) -> bool:
        return record.journal.is_predecessors or not self._guarded_keys(record)

    def _give_up(self, count: int, why: object) -> None:
        if count:
            self._counters.count_takes(unrecovered=count)
            self._host.warn(f"an earlier proxy may have lost a popped element: {why}")

    # ------------------------------------------------------------------ one user's records

    def _advance(self, steps: _Steps, result: object) -> None:
        try:
            request = steps.send(result)
        except StopIteration:
            return
        self._links.send_until_answered(request, partial(self._advance, steps))

    def _recover(self, login: Profile, records: list[Record]) -> _Steps:
        """If a request fails, as after a change of the password, the records wait again."""
        keys = [key for each in records for key in self._guarded_keys(each)]
        self._takes.guard(keys)
        probe = LinkRequest([_PROBE], FREELY, login)  # identifies the cluster
        result, pin = (yield probe), self._links.route.pin
        self._takes.unsettle([])  # only now, so that a stop does not wait for an outage to end
        is_rejected = type(result) is NoRouteError and type(result.refusal) is AuthenticationError
        if is_rejected and self._logins.get(user_of(login)) is login:
            del self._logins[user_of(login)]
        is_usable = not isinstance(result, Exception) and probe.generation == pin.generation
        own = [each for each in records if is_usable and each.cluster == cluster_of(pin)]
        # A sequence number frees the replies to all lower numbers.
        sent = [each for each in own if each.place]
        fenced: set[tuple[bytes, int]] = set()
        for record in sorted(sent, key=lambda each: each.place or ()):
            if not (yield from self._resolve(record, login, probe.generation, fenced)):
                break
        resolved = [
            each for each in own if each.block and not each.place and self._may_return(each)
        ]
        self._started.difference_update(set(records).difference(resolved))
        for record in resolved:
            self._inherit(record, _profile_of(record, login), probe.generation or 0)
        self._takes.settle(keys)

    def _resolve(
        self, record: Record, login: Profile, generation: int | None, fenced: set[tuple[bytes, int]]
    ) -> Generator[LinkRequest, Any, bool]:
        """Records the outcome of a command that was sent. Returns False if a request has failed."""
        assert record.place is not None
        session, token, seq, end = record.place

        def batch(command: Words, times: int) -> LinkRequest:
            words = [b"QUORATE.BATCH", session, token, b"%d" % seq]
            words += [b"%d" % len(command), *command] * times
            return LinkRequest([words], FREELY, _profile_of(record, login), None, generation)

        # The rest of the batch is fenced too, or a late copy could execute it without its start.
        result = yield batch(_FENCE, 1 if (session, end) in fenced else end - seq)
        fenced.add((session, end))
        if was_executed := _error_code(result) == "MISMATCH":
            result = yield batch(record.command, 1)
        code, now = _error_code(result), self._host.now()
        if isinstance(result, Exception) or code == "NOAUTH":
            return False
        if was_executed and code is None:
            record.note_reply(elements_of(result[0])[1], now)
        elif code in {None, "STALE"}:  # a session continues only after its replies are recorded
            record.note_unsent(record.command)
        else:
            record.close()
            self._give_up(1, result[0].value)
        return True

    def _inherit(self, record: Record, profile: Profile, generation: int) -> None:
        if (kind := self._kind_of(record)) is None:  # a script that has turned out to be no take
            record.close()
            return
        take = Take(self._takes, without_attempt(record.command), kind, profile, record)
        take.inherit(record.reply, generation)
        self._counters.count_takes(recovered=1)


def _profile_of(record: Record, login: Profile) -> Profile:
    return login._replace(database=record.database, protocol=record.protocol)


def _error_code(result: Any) -> str | None:  # noqa: ANN401 - replies or an exception
    value = None if isinstance(result, Exception) else result[0].value
    return value.code if isinstance(value, ErrorReply) else None
