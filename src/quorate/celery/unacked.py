"""Stores the messages that consumers have taken but not yet acknowledged.

The keys are kombu's, so that stock workers can share the queues and recover these messages:

| key             | type       | for each delivery tag                    |
|-----------------|------------|------------------------------------------|
| `unacked`       | hash       | the JSON `[message, exchange, key]`      |
| `unacked_index` | sorted set | when its next renewal is due (Unix time) |

A message that must not be delivered again moves to the *dead-letter list* `unacked_dead:QUEUE`.

A message is always in its queue or in `unacked`, because each move is atomic. A script keeps its
earlier writes if it fails, so the `_TAKE` script pushes a popped message back if it cannot add the
message to `unacked`. The script cannot add the message before popping it, because a full cluster
(one at `maxmemory`) may have no room for two copies of a large message.

Each move is allowed in a full cluster, and each move but a take is safe to repeat. After a take
with an unknown outcome, the consumer reads the records of its tags instead. So a tag never names
two messages, and a repeated acknowledgement cannot delete the wrong one.

A message may be as large as `--max-value-bytes`, and a record or a `redelivered` mark adds to it.
Omitting the spaces from Celery's JSON makes room for both. If a node still rejects the message, a
script returns it without the mark, because that option does not limit scripts.
"""

# kombu's channels have no types.
# ruff: noqa: ANN401

import json
import re
import uuid
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import chain
from typing import Any, NamedTuple

import redis
from kombu.utils.json import dumps

from quorate.celery.batches import BACKLOG_PARTS, BatchSize
from quorate.celery.records import MalformedError, decode_for_routing, split
from quorate.celery.shared import NO_TICKET, exceeds_size_limit, log
from quorate.client.core.errors import OutcomeUnknownError, ReplyLostError, SessionExpiredError
from quorate.client.redis_py.errors import RedisNotExecutedError
from quorate.runtime.clock import wall_clock_ms

MAX_TAKEN_BYTES = 256 * 1024
"""A take ends with the message that reaches this total size."""
MAX_TAKE_REPLY_BYTES = 4 * 1024 * 1024
"""A larger record is read after its take, because a write's reply may be limited to 5 MiB."""
MAX_REQUEUED = 32
"""The most messages that are in memory at one time on their way back to their queues."""
MAX_REQUEUED_BYTES = 512 * 1024
"""If those messages are larger in total, each gets a transaction of its own."""
MAX_LISTED = 10_000
"""The most leases that one read returns."""
MAX_DEAD_LETTERS = 1000
"""The length of each queue's dead-letter list."""
MAX_DEAD_LETTER_BYTES = 16 * 1024 * 1024
"""The total size of the messages in such a list, apart from the newest."""
ROUNDS_EXPIRY_S = 7 * 24 * 3600
"""Removes the saved rounds if no further consumer starts."""

# In each script, the keys are `unacked`, `unacked_index` and then lists.
# The arguments of `_TAKE`: the score, the fields of `BatchSize`, `BACKLOG_PARTS`, the most bytes,
# the number of queues, whether they take turns (0 or 1), the prefix of the tags, the queue of each
# list as JSON, and `MAX_TAKE_REPLY_BYTES`.
_TAKE = """#!lua flags=allow-oom
local due, least, most, unshared, parts, room, queues, takes_turns, prefix = unpack(ARGV, 1, 9)
local lists, urgent, backlog, records = {}, nil, 0, {}
for i = 1, #KEYS - 2 do
  local key = KEYS[2 + i]
  local length = redis.call('LLEN', key)
  if length > 0 and not urgent then
    lists[#lists + 1] = {key = key, length = length, queue = ARGV[9 + i]}
  end
  backlog = backlog + length
  if backlog > 0 and i % queues == 0 then urgent = urgent or backlog end
end
local turn, count = 1, urgent or 0
if backlog < (tonumber(unshared) or math.huge) then
  count = math.min(count, math.max(least + 0, math.floor(count / parts)))
end
for n = 1, math.min(most + 0, count) do
  local list, tag = lists[turn], prefix .. n
  redis.call('ZADD', KEYS[2], due, tag)
  local message = redis.call('RPOP', list.key)
  local record = '[' .. message .. ', "", ' .. list.queue .. ']'
  local stored = redis.pcall('HSET', KEYS[1], tag, record)
  if type(stored) ~= 'number' then
    redis.call('RPUSH', list.key, message)
    redis.call('ZREM', KEYS[2], tag)
    if n == 1 then return stored end
    break
  end
  if #record > ARGV[#ARGV] + 0 then return end
  records[n], room, list.length = record, room - #record, list.length - 1
  if room <= 0 then break end
  if list.length == 0 then table.remove(lists, turn) else turn = turn + takes_turns end
  if turn > #lists then turn = 1 end
end
return {records, backlog - #records}"""
_RENEW = """#!lua flags=allow-oom
redis.call('ZADD', KEYS[2], 'XX', unpack(ARGV))
local gone = {}
for i = 2, #ARGV, 2 do
  if not redis.call('ZSCORE', KEYS[2], ARGV[i]) then gone[#gone + 1] = ARGV[i] end
end
return gone"""
_BACKDATE = """#!lua flags=allow-oom
for i = 3, #ARGV do
  local due = redis.call('ZSCORE', KEYS[2], ARGV[i])
  if due and due + 0 <= ARGV[1] + 0 then redis.call('ZADD', KEYS[2], ARGV[2], ARGV[i]) end
end"""
# The arguments: both tags, the score, how many bytes to cut from the record, and its new end.
_REROUTE = """#!lua flags=allow-oom
local tag, new_tag, due, cut, ending = unpack(ARGV)
local record = redis.call('HGET', KEYS[1], tag)
if not record then return redis.call('HEXISTS', KEYS[1], new_tag) end
local rerouted = record:sub(1, -1 - cut) .. ending
redis.call('ZADD', KEYS[2], due, new_tag)
redis.call('HDEL', KEYS[1], tag)
local stored = redis.pcall('HSET', KEYS[1], new_tag, rerouted)
if type(stored) == 'number' then redis.call('ZREM', KEYS[2], tag) return 1 end
redis.call('HSET', KEYS[1], tag, record)
return stored"""
_SET_ASIDE = """#!lua flags=allow-oom
local tag, message, most, room = unpack(ARGV)
redis.call('ZREM', KEYS[2], tag)
if redis.call('HDEL', KEYS[1], tag) == 0 and tag ~= '' then return end
local length, kept = redis.call('LPUSH', KEYS[3], message), 1
while kept < math.min(length, most + 0) do
  local older = redis.pcall('LINDEX', KEYS[3], kept)
  if type(older) ~= 'string' or #older > room + 0 then break end
  kept, room = kept + 1, room - #older
end
redis.call('LTRIM', KEYS[3], 0, kept - 1)
return length - kept"""
_CLAIM = """#!lua flags=allow-oom
local due_by, new_due, count = unpack(ARGV)
local tags = redis.call('ZRANGE', KEYS[2], '-inf', due_by, 'BYSCORE', 'LIMIT', 0, count)
for _, tag in ipairs(tags) do redis.call('ZADD', KEYS[2], new_due, tag) end
return tags"""
# A transaction pushes a message between these two scripts, because a large message would not fit
# into a script's memory. The second script undoes the push unless the first has deleted the record.
_BEFORE_PUSH = """#!lua flags=allow-oom
local tag, due_by = ARGV[1], tonumber(ARGV[2]) or math.huge
for i = 3, #KEYS do redis.call('LLEN', KEYS[i]) end -- fails if the push will fail
local due = redis.call('ZSCORE', KEYS[2], tag)
if redis.call('HEXISTS', KEYS[1], tag) == 0 then
  redis.call('ZREM', KEYS[2], tag)
elseif due and tonumber(due) <= due_by then
  redis.call('HDEL', KEYS[1], tag)
end"""
_AFTER_PUSH = """#!lua flags=allow-oom
local tag, first, last = unpack(ARGV)
if redis.call('HEXISTS', KEYS[1], tag) == 0 and redis.call('ZREM', KEYS[2], tag) == 1 then
  return 'moved'
end
for i = 3, #KEYS do redis.call('LTRIM', KEYS[i], first, last) end"""
_MOVE_UNMARKED = """#!lua flags=allow-oom
local tag, due_by, push, message_end = unpack(ARGV)
local due = redis.call('ZSCORE', KEYS[2], tag)
if not due or tonumber(due) > (tonumber(due_by) or math.huge) then return 0 end
local record = redis.call('HGET', KEYS[1], tag)
if not record then return 0 end
redis.call('HDEL', KEYS[1], '') -- fails if the removal will fail
for i = 3, #KEYS do redis.call(push, KEYS[i], record:sub(2, message_end)) end
redis.call('HDEL', KEYS[1], tag)
return redis.call('ZREM', KEYS[2], tag)"""
# The only key of these two scripts is the one for the rounds. A user may lack the permission for
# `QUORATE.CLOCK`. Only a write gets an exact time from it.
_SAVE_ROUNDS = """#!lua flags=allow-oom
local clock = redis.pcall('QUORATE.CLOCK')
redis.call('HSET', KEYS[1], 'cutoffs', ARGV[1], 'clock', type(clock) == 'number' and clock or '')
redis.call('EXPIRE', KEYS[1], ARGV[2])"""
_LOAD_ROUNDS = """#!lua flags=allow-oom
local cutoffs, saved = unpack(redis.call('HMGET', KEYS[1], 'cutoffs', 'clock'))
local clock = tonumber(saved) and redis.pcall('QUORATE.CLOCK')
return {cutoffs or '[]', type(clock) == 'number' and clock - saved or 0}"""

_Command = tuple[Any, ...]
_Batch = list[tuple[str, bytes | None]]
"""Tags with their records."""


def compact_json(value: object) -> bytes:
    text: str = dumps(value, separators=(",", ":"), ensure_ascii=False)
    return text.encode(errors="backslashreplace")  # a lone surrogate becomes a JSON escape


class Take:
    """A request for messages of one priority, each under a new delivery tag.

    Args:
        takes_turns: whether the queues alternate. Otherwise each is emptied before the next.
    """

    def __init__(
        self, queues: Sequence[str], size: BatchSize, mark: str, *, takes_turns: bool
    ) -> None:
        self.queues, self.size, self.takes_turns = queues, size, takes_turns
        self.tag_prefix = mark + uuid.uuid4().hex
        self.tags = [f"{self.tag_prefix}{number}" for number in range(1, size.most + 1)]


class Taken(NamedTuple):
    records: list[bytes | None]
    """In the order of the tags. A record names no exchange, so it can return to no other queue."""
    backlog: int
    """How many messages are left in the queues."""
    has_removed: bool
    """Whether the finished messages are gone."""


class UnackedMessages:
    """The unacknowledged messages of all consumers, on connections of its own.

    Args:
        channel: supplies the key names and the routing rules. Its connections are not used.
        options: for the connections.
    """

    def __init__(self, channel: Any, options: dict[str, Any]) -> None:
        self._channel = channel
        self._prefix: str = channel.global_keyprefix or ""
        self._records = self._prefix + channel.unacked_key
        self._index = self._prefix + channel.unacked_index_key
        self.lost_suffix: str = f"{channel.sep}-lost"  # with `:`, "jobs:lost" could be a queue
        """Turns the name of a queue into the name of its lost queue (see `lost`)."""
        self._started_end = json.dumps(self.lost_suffix)[1:] + "]"
        # During an outage, each greenlet of a worker may be waiting to acknowledge its task.
        options = {**options, "max_connections": 2**31}
        pool = redis.ConnectionPool(**options)
        self._client: Any = redis.Redis(connection_pool=pool)

    def close(self) -> None:
        self._client.connection_pool.disconnect()

    def now_s(self) -> float:
        """Returns the Unix time of the nodes, on which all consumers agree."""
        try:
            seconds, microseconds = self._client.time()
        except redis.exceptions.NoPermissionError:
            return wall_clock_ms() / 1000  # as in kombu's own transport
        return float(seconds + microseconds / 1e6)

    def lists_of(self, queues: Sequence[str]) -> dict[str, str]:
        """Maps the key of each list to its queue, with the most urgent priority first."""
        priorities = self._channel.priority_steps
        return {self._list_key(queue, each): queue for each in priorities for queue in queues}

    def unused_list(self, queue: str) -> str:
        """Returns a key that never exists, and that a consumer of the queue may access."""
        return f"{self._prefix}{queue}{self._channel.sep}-"

    def _list_key(self, queue: str, priority: int) -> str:
        return f"{self._prefix}{self._channel._q_for_pri(queue, priority)}"  # noqa: SLF001

    # ------------------------------------------------------------------ one's own messages

    def take(self, take: Take, *, due_s: float, ticket: int, finished: Sequence[str]) -> Taken:
        """Removes the finished messages and moves the next ones into `unacked`, in one exchange.

        Raises:
            redis.OutOfMemoryError: there is no room for the records. Nothing has been taken.
        """
        lists, removal = self.lists_of(take.queues), self._removal(finished)
        least, most, unshared = take.size
        limits = (least, most, unshared or "", BACKLOG_PARTS, MAX_TAKEN_BYTES)
        order = (len(take.queues), int(take.takes_turns))
        names = map(json.dumps, lists.values())
        script = self._script(
            _TAKE, lists, due_s, *limits, *order, take.tag_prefix, *names, MAX_TAKE_REPLY_BYTES
        )
        commands = [*removal, script]
        if ticket != NO_TICKET:  # until it is used, its node keeps a message from other consumers
            unused = self.unused_list(take.queues[0])
            commands.append(("QUORATE.ATTEMPT", ticket, "BRPOP", unused, 0))
        with suppress(OutcomeUnknownError):
            *removed, reply = self._send_once(commands)[: len(removal) + 1]
            if isinstance(reply, Exception):
                raise reply
            if reply is not None:
                records, backlog = reply
                return Taken(records, backlog, all(isinstance(each, int) for each in removed))
        while True:
            with suppress(OutcomeUnknownError, RedisNotExecutedError):
                self.remove(finished or [""])  # unlike a read, a write cannot overtake the take
                return Taken(self._read(take.tags), backlog=0, has_removed=True)

    def add(self, tag: str, record: bytes, *, due_s: float) -> None:
        """Records a message that is no longer in its queue."""
        commands = [("ZADD", self._index, due_s, tag), ("HSET", self._records, tag, record)]
        while True:
            with suppress(OutcomeUnknownError, RedisNotExecutedError):
                self._send(commands, is_transaction=True)
                return

    def requeue_unrecorded(self, record: bytes, *, to_back: bool) -> None:
        """Returns a message to its queues after `add` has failed."""
        message, lists = self._route("", record, marks=False)
        try:
            self._send([("LPUSH" if to_back else "RPUSH", key, message) for key in lists])
        except redis.ResponseError as error:
            self.set_aside("", f"a task that cannot be requeued ({error})", record)

    def mark_started(self, tags: Sequence[str], suffix: str, *, due_s: float) -> dict[str, Any]:
        """Reroutes messages to their lost queues. Each gets 1, or 0 if it is gone, or an error.

        A tag gets the suffix, so that a consumer that has read the record cannot redeliver it.
        """
        rerouting = (due_s, len('"]'), self._started_end)
        scripts = [self._script(_REROUTE, (), tag, tag + suffix, *rerouting) for tag in tags]
        return dict(zip(tags, self._send(scripts, raises=False), strict=True))

    def unmark_started(self, tag: str, started_tag: str, *, due_s: float) -> None:
        cut = len(self._started_end)
        self._send([self._script(_REROUTE, (), started_tag, tag, due_s, cut, '"]')])

    def set_aside(self, tag: str, what: str, record: bytes | None = None) -> None:
        """Moves a message to its dead-letter list. The tag is "" if it was never recorded."""
        message, queue = split(record or self._read([tag])[0] or b"")
        key = f"{self._records}_dead:{queue.removesuffix(self.lost_suffix)}"
        limits = (MAX_DEAD_LETTERS, MAX_DEAD_LETTER_BYTES)
        try:
            (dropped,) = self._send([self._script(_SET_ASIDE, [key], tag, message, *limits)])
        except redis.ResponseError as error:
            log.error("dropping %s, because %r cannot store it: %s", what, key, error)
            self.remove([tag])
            return
        if dropped is not None:
            log.error("the list %r now holds %s", key, what)
        if dropped:
            log.error("dropped the oldest messages of %r, because it is full: %d", key, dropped)

    def renew(self, due_times_s: Iterable[tuple[float, str]]) -> set[str]:
        """Stores when the next renewal of each tag is due. Returns the tags that are gone."""
        (gone,) = self._send([self._script(_RENEW, (), *chain.from_iterable(due_times_s))])
        return {tag.decode() for tag in gone}

    def remove(self, tags: Sequence[str]) -> None:
        """Deletes messages for good."""
        self._send(self._removal(tags))

    def _removal(self, tags: Sequence[str]) -> list[_Command]:
        # An index entry without a record is harmless, so these need no transaction.
        return [("HDEL", self._records, *tags), ("ZREM", self._index, *tags)] if tags else []

    def _read(self, tags: Sequence[str]) -> list[bytes | None]:
        return self._send([("HGET", self._records, tag) for tag in tags])

    # ------------------------------------------------------------------ redelivery

    def has_overdue(self, due_by_s: float) -> bool:
        """Whether any renewal was due by this time. This is a read."""
        return bool(
            self._client.zrange(self._index, "-inf", due_by_s, byscore=True, offset=0, num=1)
        )

    def list_overdue(self, since_s: float, due_by_s: float) -> list[tuple[str, float]]:
        """Returns the first tags whose renewals were due in this period, with their scores."""
        found = self._client.zrange(
            self._index, since_s, due_by_s, byscore=True, offset=0, num=MAX_LISTED, withscores=True
        )
        return [(tag.decode(), due_s) for tag, due_s in found]

    def backdate(self, tags: Sequence[str], *, due_by_s: float, new_due_s: float) -> None:
        """Lowers the scores of those tags that have not been renewed beyond `due_by_s`."""
        self._send([self._script(_BACKDATE, (), due_by_s, new_due_s, *tags)])

    def claim_overdue(self, *, due_by_s: float, new_due_s: float) -> list[str]:
        """Returns some overdue tags, and postpones them so that other callers get other tags."""
        (tags,) = self._send([self._script(_CLAIM, (), due_by_s, new_due_s, MAX_REQUEUED)])
        return [tag.decode() for tag in tags]

    def save_rounds(self, timeout_s: float, cutoffs_s: Sequence[float]) -> None:
        """Stores a consumer's rounds (see `leases`), if the user may and the cluster has room."""
        key, text = self._rounds_key(timeout_s), json.dumps([*cutoffs_s])
        save = ("EVAL", _SAVE_ROUNDS, 1, key, text, ROUNDS_EXPIRY_S)
        with suppress(redis.ResponseError):
            self._send([save if cutoffs_s else ("DEL", key)])

    def load_rounds(self, timeout_s: float) -> tuple[list[float], float]:
        """Returns the saved rounds, and their age in cluster time, or 0 if that is unknown."""
        try:
            ((text, age_ms),) = self._send([("EVAL", _LOAD_ROUNDS, 1, self._rounds_key(timeout_s))])
        except redis.ResponseError:
            return [], 0.0
        return json.loads(text), age_ms / 1000

    def _rounds_key(self, timeout_s: float) -> str:
        return f"{self._index}_rounds_{timeout_s:g}"

    def requeue(self, tags: Sequence[str], *, to_back: bool, due_by_s: float | None = None) -> int:
        """Moves messages from `unacked` to their queues, and returns how many it has moved.

        With `due_by_s`, a message stays where it is if it has been renewed beyond that time.
        """
        push = "LPUSH" if to_back else "RPUSH"
        return sum(self._move(batch, push, due_by_s or "") for batch in self._fetch(tags))

    def _move(self, batch: _Batch, push: str, due_by: float | str) -> int:
        without_push = (1, -1) if push == "LPUSH" else (0, -2)
        # Without this permission, both scripts would fail and the push would make a duplicate.
        commands: list[_Command] = [("HEXISTS", self._records, "")]
        for tag, record in batch:
            message, lists = self._route(tag, record) if record else (b"", [])
            commands.append(self._script(_BEFORE_PUSH, lists, tag, due_by))
            commands += [(push, key, message) for key in lists]
            commands.append(self._script(_AFTER_PUSH, lists, tag, *without_push))
        try:
            return self._send(commands, is_transaction=True).count(b"moved")
        except redis.ResponseError as error:
            if not exceeds_size_limit(error):
                raise
        if len(batch) > 1:
            return sum(self._move([each], push, due_by) for each in batch)
        ((tag, record),) = batch
        return self._move_unmarked(tag, record, push, due_by) if record else 0

    def _move_unmarked(self, tag: str, record: bytes, push: str, due_by: float | str) -> int:
        _, lists = self._route(tag, record)
        text = record.decode("latin-1")  # so that positions count bytes
        _, end = json.JSONDecoder().raw_decode(text, text.index("{"))
        try:
            (moved,) = self._send([self._script(_MOVE_UNMARKED, lists, tag, due_by, push, end)])
        except redis.ResponseError as error:  # its lease will expire, and others must not wait
            log.warning("cannot requeue a large task yet: raise --max-value-bytes (%s)", error)
            return 0
        return int(moved)

    def _fetch(self, tags: Sequence[str]) -> Iterator[_Batch]:
        """Yields the tags with their records, in batches that fit into one transaction."""
        for start in range(0, len(tags), MAX_REQUEUED):
            some_tags = tags[start : start + MAX_REQUEUED]
            records = self._read(some_tags)
            batch = list(zip(some_tags, records, strict=True))
            if sum(map(len, filter(None, records))) <= MAX_REQUEUED_BYTES:
                yield batch
            else:
                yield from ([each] for each in batch)

    def _route(self, tag: str, record: bytes, *, marks: bool = True) -> tuple[bytes, list[str]]:
        """Returns a message, by default marked as redelivered, and its lists, or sets it aside."""
        try:
            message, exchange, routing_key = decode_for_routing(record)
        except MalformedError as error:
            self.set_aside(tag, f"a malformed message ({error})", record)
            return b"", []
        priority = self._channel._get_message_priority(message)  # noqa: SLF001
        if marks:
            with suppress(LookupError, TypeError):
                message["headers"]["redelivered"] = True
                message["properties"]["delivery_info"]["redelivered"] = True
        routing_key = routing_key or ""
        queues = self._bound_queues(exchange, routing_key) if exchange else [routing_key]
        if not queues:
            self.set_aside(tag, "a message whose queue was deleted", record)
        return compact_json(message), [self._list_key(queue, priority) for queue in queues]

    def _bound_queues(self, exchange: str, routing_key: str) -> list[str]:
        """Routes a message that kombu has recorded. Only a topic's bindings have a pattern."""
        channel, queues = self._channel, set()
        for binding in self._client.smembers(self._prefix + channel.keyprefix_queue % exchange):
            key, pattern, queue = binding.decode().split(channel.sep)
            if re.match(pattern, routing_key) if pattern else key == routing_key:
                queues.add(queue)
        return [*queues] or [*filter(None, [channel.deadletter_queue])]

    # ------------------------------------------------------------------ sending

    def _script(self, source: str, lists: Iterable[str], *arguments: object) -> _Command:
        keys = [self._records, self._index, *lists]
        return ("EVAL", source, len(keys), *keys, *arguments)

    def _send_once(self, commands: list[_Command], *, is_transaction: bool = False) -> list[Any]:
        """Returns the replies to a pipeline, including its errors."""
        pipeline = self._client.pipeline(transaction=is_transaction)
        for command in commands:
            pipeline.execute_command(*command)
        replies: list[Any] = pipeline.execute(raise_on_error=False)
        return replies

    def _send(
        self, commands: list[_Command], *, is_transaction: bool = False, raises: bool = True
    ) -> list[Any]:
        """Returns the replies to a pipeline that is safe to repeat, or raises its first error."""
        while True:
            with suppress(ReplyLostError, SessionExpiredError):
                replies = self._send_once(commands, is_transaction=is_transaction)
                break
        for reply in replies:
            if raises and isinstance(reply, Exception):
                raise reply
        return replies
