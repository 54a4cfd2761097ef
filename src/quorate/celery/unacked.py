"""Stores the messages that consumers have taken but not yet acknowledged.

The keys are kombu's, so that stock workers can share the queues and recover these messages:

| key             | type       | for each delivery tag                    |
|-----------------|------------|------------------------------------------|
| `unacked`       | hash       | the JSON `[message, exchange, key]`      |
| `unacked_index` | sorted set | when its next renewal is due (Unix time) |

A message is always in its queue or in `unacked`, because each move is one script. A script keeps
its earlier writes if it fails, so the scripts write the copy before they remove the original.
Every write here is safe to retry, and is allowed in a full cluster.
"""

# kombu's channels have no types.
# ruff: noqa: ANN401

import json
import logging
import re
import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from itertools import chain
from typing import Any

import redis

from quorate.client.core.errors import OutcomeUnknownError, ReplyLostError, SessionExpiredError
from quorate.client.redis_py.errors import RedisNotExecutedError

log = logging.getLogger("quorate.celery")

MAX_REQUEUED = 32
"""The most messages that are in memory at one time on their way back to their queues."""
MALFORMED = (AttributeError, LookupError, TypeError, ValueError)
"""The errors from decoding something that is not a kombu message."""

# In each script, the keys are `unacked`, `unacked_index` and then lists.
_TAKE = """#!lua flags=allow-oom
local tag, due = ARGV[1], ARGV[2]
local record = redis.call('HGET', KEYS[1], tag)
if record then return record end
for i = 3, #KEYS do
  local message = redis.call('LINDEX', KEYS[i], -1)
  if message then
    record = '[' .. message .. ', "", ' .. ARGV[i] .. ']'
    redis.call('ZADD', KEYS[2], due, tag)
    redis.call('HSET', KEYS[1], tag, record)
    redis.call('RPOP', KEYS[i])
    return record
  end
end"""
_RENEW = """#!lua flags=allow-oom
redis.call('ZADD', KEYS[2], 'XX', unpack(ARGV))"""
_CLAIM = """#!lua flags=allow-oom
local due_by, new_due, count = unpack(ARGV)
local tags = redis.call('ZRANGE', KEYS[2], '-inf', due_by, 'BYSCORE', 'LIMIT', 0, count)
for _, tag in ipairs(tags) do redis.call('ZADD', KEYS[2], new_due, tag) end
return tags"""
_REQUEUE = """#!lua flags=allow-oom
local tag, due_by, push, message = unpack(ARGV)
local due = redis.call('ZSCORE', KEYS[2], tag)
if not due or (due_by ~= '' and tonumber(due) > tonumber(due_by)) then return 0 end
for i = 3, #KEYS do redis.call(push, KEYS[i], message) end
redis.call('ZREM', KEYS[2], tag)
return redis.call('HDEL', KEYS[1], tag)"""

_Command = tuple[Any, ...]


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
        # During an outage, each greenlet of a worker may be waiting to acknowledge its task.
        pool = redis.ConnectionPool(**options | {"max_connections": 2**31})
        self._client: Any = redis.Redis(connection_pool=pool)

    def close(self) -> None:
        self._client.connection_pool.disconnect()

    def now_s(self) -> float:
        """Returns the Unix time of the nodes, on which all consumers agree."""
        try:
            seconds, microseconds = self._client.time()
        except redis.exceptions.NoPermissionError:
            return time.time()  # as in kombu's own transport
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

    def take(self, queues: Sequence[str], tag: str, due_s: float, ticket: int) -> bytes | None:
        """Moves the next message of the queues into `unacked`, and returns its record.

        The record names the queue instead of the exchange, so a redelivery reaches no other queue.

        Raises:
            redis.OutOfMemoryError: there is no room for the record. The message stays in its queue.
        """
        lists = self.lists_of(queues)
        take = self._script(_TAKE, lists, tag, due_s, *map(json.dumps, lists.values()))
        # Until the ticket is used, its node would keep the next message from all other consumers.
        use_ticket = ("QUORATE.ATTEMPT", ticket, "BRPOP", self.unused_list(queues[0]), 0)
        passing: tuple[type[Exception], ...] = (OutcomeUnknownError,)
        while True:
            with suppress(*passing):
                record: bytes | None = self._send([take], use_ticket)[0]
                return record
            passing = (OutcomeUnknownError, RedisNotExecutedError)  # a message may be taken by now

    def renew(self, due_times_s: Iterable[tuple[float, str]]) -> None:
        """Stores when the next renewal of each tag is due, unless its record is gone."""
        self._send([self._script(_RENEW, (), *chain.from_iterable(due_times_s))])

    def remove(self, tag: str) -> None:
        """Deletes a message for good."""
        # An index entry without a record is harmless, so these need no transaction.
        self._send([("HDEL", self._records, tag), ("ZREM", self._index, tag)])

    # ------------------------------------------------------------------ redelivery

    def has_overdue(self, due_by_s: float) -> bool:
        """Whether any renewal was due by this time. This is a read."""
        return bool(
            self._client.zrange(self._index, "-inf", due_by_s, byscore=True, offset=0, num=1)
        )

    def claim_overdue(self, *, due_by_s: float, new_due_s: float) -> list[str]:
        """Returns some overdue tags, and postpones them so that other callers get other tags."""
        (tags,) = self._send([self._script(_CLAIM, (), due_by_s, new_due_s, MAX_REQUEUED)])
        return [tag.decode() for tag in tags]

    def requeue(self, tags: Sequence[str], *, to_back: bool, due_by_s: float | None = None) -> int:
        """Moves messages from `unacked` to their queues, and returns how many it has moved.

        With `due_by_s`, a message stays where it is if it has been renewed beyond that time.
        """
        push, moved = "LPUSH" if to_back else "RPUSH", 0
        for start in range(0, len(tags), MAX_REQUEUED):
            batch, scripts = tags[start : start + MAX_REQUEUED], []
            records = self._send([("HGET", self._records, tag) for tag in batch])
            for tag, record in zip(batch, records, strict=True):
                message, lists = self._route(record) if record else ("", [])
                scripts.append(self._script(_REQUEUE, lists, tag, due_by_s or "", push, message))
            moved += sum(self._send(scripts))
        return moved

    def _route(self, record: bytes) -> tuple[str, list[str]]:
        """Returns a record's message, marked as redelivered, and the lists that it belongs in."""
        try:
            message, exchange, routing_key = json.loads(record)
            priority = self._channel._get_message_priority(message)  # noqa: SLF001
        except MALFORMED:
            log.error("dropping a malformed message: %.1000r", record)  # noqa: TRY400
            return "", []
        with suppress(*MALFORMED):
            message["headers"]["redelivered"] = True
            message["properties"]["delivery_info"]["redelivered"] = True
        queues = self._bound_queues(exchange, routing_key) if exchange else [routing_key]
        if not queues:
            log.error("dropping a message whose queue was deleted: %.1000r", record)
        return json.dumps(message), [self._list_key(queue, priority) for queue in queues]

    def _bound_queues(self, exchange: str, routing_key: str) -> list[str]:
        """Routes a message that kombu has recorded. Only a topic's bindings have a pattern."""
        channel, queues = self._channel, set()
        for binding in self._client.smembers(self._prefix + channel.keyprefix_queue % exchange):
            key, pattern, queue = binding.decode().split(channel.sep)
            if re.match(pattern, routing_key or "") if pattern else key == (routing_key or ""):
                queues.add(queue)
        return [*queues] or [*filter(None, [channel.deadletter_queue])]

    # ------------------------------------------------------------------ sending

    def _script(self, source: str, lists: Iterable[str], *arguments: object) -> _Command:
        keys = [self._records, self._index, *lists]
        return ("EVAL", source, len(keys), *keys, *arguments)

    def _send(self, commands: list[_Command], *hints: _Command) -> list[Any]:
        """Returns the replies to a pipeline, or raises its first error. Hints may fail."""
        pipeline = self._client.pipeline(transaction=False)
        while True:
            for command in (*commands, *hints):
                pipeline.execute_command(*command)
            with suppress(ReplyLostError, SessionExpiredError):
                replies: list[Any] = pipeline.execute(raise_on_error=False)[: len(commands)]
                break
        for reply in replies:
            if isinstance(reply, Exception):
                raise reply
        return replies
