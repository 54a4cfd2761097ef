"""Recovers the elements that were taken for a client, but never reached it.

A *take* is a command whose reply hands out a job. If the client leaves or gets `UNKNOWN` while a
take is in doubt, its link still learns the outcome. Then:

| the take | is recovered by |
|---|---|
| a pop from a list, set or sorted set | the link, which pushes the elements back |
| `LMOVE` and its relatives | moving the element back, if it is still in the destination |
| a job library's script that only pops | the write that `JobRules.put_back` returns |
| `XREADGROUP` | delivering the entries when the consumer asks again |

Until a move or an `XREADGROUP` is settled, other commands on its destination or stream wait.
Otherwise a consumer could find the element there, and receive it a second time afterwards.

The `journal` records all of this, in case the proxy is killed before it has finished.

Recovering a job is more reliable than predicting when its client will give up. Some libraries add a
blocking command's timeout to their own timeout, others do not, and applications change both values.
"""

from collections import Counter, OrderedDict
from collections.abc import Iterator
from functools import partial
from typing import Any, NamedTuple

from quorate.client.core.engine.interface import DriverCall
from quorate.client.core.engine.route import Profile
from quorate.client.core.errors import is_error
from quorate.client.core.pipelines.link import CommandLink, put_back_on
from quorate.client.core.pipelines.replies import RawReply, value_of
from quorate.client.core.pipelines.requests import IN_SESSION, LinkRequest, Repeat, Words
from quorate.client.core.pipelines.sender import Sender
from quorate.client.core.pipelines.waiting import STREAM_OPTIONS
from quorate.client.core.pops import ATTEMPT, POPS
from quorate.protocol.replies import Shape, Shaped
from quorate.protocol.stream_ids import format_id, make_id, previous_id
from quorate.proxy.core.execution import Exchange, WaitQueue
from quorate.proxy.core.jobs.libraries import JobLibraries
from quorate.proxy.core.journal import Journal, Record
from quorate.proxy.core.links import DrivenLink, ProxyHost, ProxyLinks, user_of
from quorate.wire.resp_reply import RespVersion, encode_reply

MAX_CONSUMERS = 10_000
"""Beyond this number, the oldest consumer's entries are left to `XAUTOCLAIM`."""
GROUP_READ = b"XREADGROUP"
_MOVES = frozenset({b"LMOVE", b"BLMOVE", b"RPOPLPUSH", b"BRPOPLPUSH"})
_TAKES = POPS | _MOVES | {GROUP_READ}
_MOVE_BACK = b"""
local push = ARGV[1] == 'LEFT' and 'LPUSH' or 'RPUSH'
if not redis.acl_check_cmd(push, KEYS[1], ARGV[3]) then
  return redis.error_reply('NOPERM the user may not run ' .. push)
end
redis.call('LLEN', KEYS[1])
if redis.call('LREM', KEYS[2], ARGV[2] == 'LEFT' and 1 or -1, ARGV[3]) == 1 then
  redis.call(push, KEYS[1], ARGV[3])
end"""
"""A script is not rolled back, so it first checks the push's permission and the source's type."""
_CHECK_US = 20_000


class GroupRead(NamedTuple):
    """The arguments of an `XREADGROUP`."""

    group: bytes
    consumer: bytes
    limit: int
    """Its `COUNT`; 0 for no limit."""
    needs_ack: bool
    starts: dict[bytes, bytes]
    """The id after which each stream is read; `>` for new entries."""

    @classmethod
    def of(cls, command: Words) -> GroupRead | None:
        """Returns None for another command, or for a malformed one."""
        if command[0].upper() != GROUP_READ:
            return None
        position, options = 1, dict[bytes, Words]()
        while position < len(command) and (name := command[position].upper()) in STREAM_OPTIONS:
            options[name] = command[position + 1 : position + STREAM_OPTIONS[name]]
            position += STREAM_OPTIONS[name]
        rest, count = command[position + 1 :], options.get(b"COUNT") or [b"0"]
        if not rest or len(rest) % 2 or b"GROUP" not in options or name != b"STREAMS":
            return None
        if not count[0].isdigit() or len(count[0]) > 18:
            return None
        (group, consumer), half = options[b"GROUP"], len(rest) // 2
        starts = dict(zip(rest[:half], rest[half:], strict=True))
        return cls(group, consumer, int(count[0]), b"NOACK" not in options, starts)


class GroupConsumer(NamedTuple):
    """A consumer of one stream."""

    user: bytes
    database: int
    stream: bytes
    group: bytes
    name: bytes

    @classmethod
    def of(cls, profile: Profile, stream: bytes, group: bytes, name: bytes) -> GroupConsumer:
        return cls(user_of(profile), profile.database, stream, group, name)


def _entries_by_stream(value: object) -> dict[bytes, list[Any]]:
    """Returns the entries in a reply to `XREADGROUP`, in either protocol."""
    return dict(value) if isinstance(value, list | dict) else {}


def _entries_received(
    profile: Profile, command: Words, value: object
) -> Iterator[tuple[GroupConsumer, list[Any]]]:
    """Yields the entries, or their ids, that a reply hands to a consumer."""
    if (read := GroupRead.of(command)) is not None:
        for stream, entries in _entries_by_stream(value).items():
            yield GroupConsumer.of(profile, stream, read.group, read.consumer), entries
    elif (name := command[0].upper()) in {b"XCLAIM", b"XAUTOCLAIM"} and isinstance(value, list):
        yield GroupConsumer.of(profile, *command[1:4]), value if name == b"XCLAIM" else value[1]


def _order(entry_id: bytes) -> bytes:
    return make_id(*map(int, entry_id.split(b"-")))


def _without_attempt(command: Words) -> Words:
    return command[2:] if command[0] == ATTEMPT and len(command) > 2 else command


def keys_to_guard(commands: list[Words]) -> list[bytes]:
    keys: list[bytes] = []
    for command in map(_without_attempt, commands):
        if command[0].upper() in _MOVES:
            keys += command[2:3]
        elif command[1:2] == [_MOVE_BACK]:
            keys += command[4:5]
        elif (read := GroupRead.of(command)) is not None:
            keys += read.starts
    return keys


class Undelivered:
    """The takes of all clients that have yet to be recovered."""

    def __init__(
        self, host: ProxyHost, links: ProxyLinks, jobs: JobLibraries, journal: Journal | None
    ) -> None:
        self.settled = WaitQueue()
        """The queue that is woken whenever a key is no longer guarded."""
        self.entries: OrderedDict[GroupConsumer, list[bytes]] = OrderedDict()
        """The ids that were assigned to a consumer but not delivered, in ascending order."""
        self._host = host
        self._links = links
        self._jobs = jobs
        self._journal = journal
        self._entry_records: dict[GroupConsumer, Record] = {}
        self._guarded_keys: Counter[bytes] = Counter()  # with the number of unsettled takes
        self._unsettled = 0  # requests in doubt, and writes that undo them
        self._putting_back: set[DrivenLink] = set()

    @property
    def is_idle(self) -> bool:
        return not self._unsettled and not self._putting_back

    @property
    def is_empty(self) -> bool:
        """Whether no command has to wait or to be answered with missed entries."""
        return not self._guarded_keys and not self.entries

    def is_take(self, command: Words) -> bool:
        name = command[0].upper()
        return name in _TAKES or (name == b"EVALSHA" and self._jobs.taker_of(command) is not None)

    def first_take(self, commands: list[Words]) -> int:
        """Returns the position of the first take, or the length if there is none."""
        for position, command in enumerate(commands):
            if self.is_take(command):
                return position
        return len(commands)

    def track(self, request: LinkRequest) -> None:
        """Marks a request that contains takes, and gives each take a record."""
        request.has_pops, profile = True, request.profile
        if (journal := self._journal) is not None and request.repeat is IN_SESSION:
            user, is_single = user_of(profile), len(request.commands) == 1
            request.records = {
                position: journal.new_record(command, user, profile.database, profile.protocol)
                for position, command in enumerate(request.commands)
                if is_single or self.is_take(command)
            }

    def close(self) -> None:
        """Deletes an empty journal. Any other stays locked, since the links may still use it."""
        if self._journal is not None and not self._journal.open_records:
            self._journal.close()

    def needs_reader(self, request: LinkRequest) -> bool:
        """Whether a request's takes are reversed if its client has closed without reading.

        A move or an `XREADGROUP` that does not block keeps its effect, like any other write.
        """
        return request.is_private or any(
            each[0].upper() in POPS or self._jobs.taker_of(each) is not None
            for each in request.commands
        )

    def put_back(self, request: LinkRequest) -> None:
        """Recovers the takes of a request that was answered."""
        link = self._links.for_data.get(request.profile)
        link.post(partial(put_back_on, request))
        self._follow(link)
        self._recover(request)

    def resolve(self, link: DrivenLink, request: LinkRequest) -> None:
        """Recovers the takes of a request that has failed or was abandoned, if it is executed."""

        def check(core: CommandLink, _now: int) -> None:
            if core.is_resolving(request):
                self._host.call_later(_CHECK_US, partial(link.post, check))
            else:
                self._recover(request)
                self.settle(keys)

        self._follow(link)
        keys = keys_to_guard(request.commands)
        if keys or any(map(self._jobs.taker_of, request.commands)):
            self.begin(keys)
            link.post(check)

    def guards(self, commands: list[Words]) -> bool:
        """Whether these commands have to wait in `settled`, because of an unsettled take."""
        keys = self._guarded_keys.keys()
        return bool(keys) and not all(map(keys.isdisjoint, commands))

    # ------------------------------------------------------------------ stream entries

    def redeliver(
        self, sender: Sender, command: Words, protocol: RespVersion
    ) -> Exchange[bytes | None]:
        """Answers an `XREADGROUP` with the entries that its consumer has missed, if it has any."""
        if (read := GroupRead.of(command)) is None:
            return None
        for stream, start in read.starts.items():
            consumer = GroupConsumer.of(sender.profile, stream, read.group, read.consumer)
            while start == b">" and consumer in self.entries:
                entries = yield from self._read_again(sender, consumer, read)
                record = self._record_entries(consumer, [entry[0] for entry in entries])
                self._save_entries(consumer)
                if entries:
                    value: Any = [[stream, entries]]
                    take = sender.request([command], Repeat.IN_SESSION)
                    take.is_private, take.replies = True, [RawReply(value, b"")]
                    take.records = None if record is None else {0: record}
                    sender.pops.append(take)  # in case this reply is not delivered either
                    reply = Shaped(Shape.MAP, [stream, entries]) if protocol == 3 else value
                    return encode_reply(reply, protocol)
        return None

    def note_replies(self, profile: Profile, run: list[Words], replies: list[RawReply]) -> None:
        """Forgets the missed entries that a consumer has found in its history, or has claimed."""
        for command, reply in zip(run, replies, strict=False):
            for consumer, entries in _entries_received(profile, command, reply.value):
                found = {each if isinstance(each, bytes) else each[0] for each in entries if each}
                ids = self.entries.pop(consumer, ())
                self._keep_entries(consumer, [each for each in ids if each not in found])
                if ids:
                    self._save_entries(consumer)

    def _read_again(
        self, sender: Sender, consumer: GroupConsumer, read: GroupRead
    ) -> Exchange[list[Any]]:
        """Removes missed ids. Returns those of their entries that the consumer still owns."""
        ids = self.entries.pop(consumer)
        count, stream = min(read.limit or len(ids), len(ids)), consumer.stream
        try:
            if read.needs_ack:
                after = format_id(previous_id(_order(ids[0])))
                group = [GROUP_READ, b"GROUP", consumer.group, consumer.name]
                command = [*group, b"COUNT", b"%d" % count, b"STREAMS", stream, after]
                (reply,) = yield from sender.write([command])
                found = _entries_by_stream(reply.value).get(stream, [])
            else:
                command = [b"XRANGE", stream, ids[0], ids[-1], b"COUNT", b"%d" % count]
                (reply,) = yield from sender.read([command])
                found = reply.value if isinstance(reply.value, list) else []
        except BaseException:
            self._keep_entries(consumer, ids)
            raise
        if is_error(reply.value) and not read.needs_ack:  # else they stay pending
            self._links.route.cluster.outages.note_lost_element(reply.value)
        if len(found) == count:
            last = _order(found[-1][0])
            self._keep_entries(consumer, [each for each in ids if _order(each) > last])
        missed = set(ids)
        return [entry for entry in found if entry[0] in missed and entry[1] is not None]

    def _keep_entries(self, consumer: GroupConsumer, ids: list[bytes]) -> None:
        if ids:
            self.entries[consumer] = sorted({*self.entries.pop(consumer, ()), *ids}, key=_order)
            if len(self.entries) > MAX_CONSUMERS:
                self._save_entries(self.entries.popitem(last=False)[0])

    def _save_entries(self, consumer: GroupConsumer) -> None:
        """Replaces the journal's record of a consumer's missed entries."""
        earlier = self._entry_records.pop(consumer, None)
        if (record := self._record_entries(consumer, self.entries.get(consumer, []))) is not None:
            self._entry_records[consumer] = record
        if earlier is not None:
            earlier.close()

    def _record_entries(self, consumer: GroupConsumer, ids: list[bytes]) -> Record | None:
        """Records ids as an `XREADGROUP` that has returned them."""
        if self._journal is None or not ids:
            return None
        user, database, stream, group, name = consumer
        command = [GROUP_READ, b"GROUP", group, name, b"STREAMS", stream, b">"]
        record = self._journal.new_record(command, user, database, 2)
        value: Any = [[stream, [[each] for each in ids]]]
        record.note_reply(RawReply(value, encode_reply(value, 2)), self._host.now())
        return record

    # ------------------------------------------------------------------ recovery

    def _recover(self, request: LinkRequest) -> None:
        profile, answered = request.profile, zip(request.commands, request.replies, strict=False)
        for position, (words, reply) in list(enumerate(answered))[::-1]:
            command, value = _without_attempt(words), value_of(reply)
            if command[0].upper() in _MOVES and isinstance(value, bytes):
                ends = map(bytes.upper, command[3:5]) if len(command) > 4 else (b"RIGHT", b"LEFT")
                undo = [b"EVAL", _MOVE_BACK, b"2", *command[1:3], *ends, value]
                self.undo(request.put_back_with(undo, position))
            elif (rules := self._jobs.taker_of(command)) and (
                job := rules.put_back(command, value)
            ):
                write = request.put_back_with(job, position)
                write.is_put_back = True
                self.undo(write)
            elif command[0].upper() not in POPS:
                if (read := GroupRead.of(command)) is not None:
                    self._keep_new_entries(profile, read, value)
                request.close_record(position)

    def _keep_new_entries(self, profile: Profile, read: GroupRead, value: object) -> None:
        for stream, entries in _entries_by_stream(value).items():
            if read.starts[stream] == b">":
                consumer = GroupConsumer.of(profile, stream, read.group, read.consumer)
                self._keep_entries(consumer, [entry[0] for entry in entries])
                self._save_entries(consumer)

    def undo(self, write: LinkRequest) -> None:
        """Sends a write that reverses a take."""

        def ended(result: Any) -> None:  # noqa: ANN401 - replies or an exception
            outcome = result if isinstance(result, Exception) else value_of(result[0])
            if is_error(outcome):
                self._links.route.cluster.outages.note_lost_element(outcome)
            write.close_record(0)
            self.settle(keys)

        keys = keys_to_guard(write.commands)
        self.begin(keys)
        self._links.for_data.get(write.profile).submit(DriverCall(write, None, ended))

    def begin(self, keys: list[bytes]) -> None:
        """Guards these keys, and keeps the proxy from being idle, until `settle`."""
        self._unsettled += 1
        self.guard(keys)

    def guard(self, keys: list[bytes]) -> None:
        self._guarded_keys.update(keys)

    def settle(self, keys: list[bytes]) -> None:
        self._unsettled -= 1
        self._guarded_keys -= Counter(keys)
        if any(key not in self._guarded_keys for key in keys):
            self.settled.wake_all()

    def _follow(self, link: DrivenLink) -> None:
        """Keeps a link in `_putting_back` until it has finished the work of departed callers."""

        def check(core: CommandLink, _now: int) -> None:
            if core.is_putting_back:
                check_later()
            else:
                self._putting_back.remove(link)

        check_later = partial(self._host.call_later, _CHECK_US, partial(link.post, check))
        if link not in self._putting_back:
            self._putting_back.add(link)
            check_later()
