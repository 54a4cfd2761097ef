"""`quorate.Redis`."""

import time
from typing import Any, Self, cast

import redis

from quorate.client.core.clerk.probes import BUSY_QUERY
from quorate.client.core.pipelines.steps import Exchange, OpenLink, Pause, Step, StepResult, Words
from quorate.client.redis_py.connection import OnceConnection
from quorate.client.redis_py.errors import is_refusal
from quorate.client.redis_py.pools import RETRY_TIMEOUT_S, adopt, split_url


class BlockingOnceConnection(OnceConnection):
    def connect(self) -> None:
        """Drops the replies that the last user has not read. The next call connects."""
        self._replies.clear()

    def disconnect(self, *_: Any, **__: Any) -> None:
        self._was_disconnected = True
        self._close_link()

    def _close_link(self) -> None:
        link, self._link = self._link, None
        if link is not None:
            link.disconnect()

    def can_read(self, *_: Any, **__: Any) -> bool:
        return bool(self._replies)

    def send_command(self, *arguments: Any, **_: Any) -> None:
        self.send_packed_command(self.pack_command(*arguments))

    def send_packed_command(self, commands: list[Words], *_: Any, **__: Any) -> None:
        call, result = self._begin(commands), None
        try:
            while (step := self._advance(call, result)) is not None:
                result = self._carry_out(step)
        except BaseException:
            call.close()
            self.disconnect()
            raise

    def read_response(self, disable_decoding: bool = False, **_: Any) -> Any:
        return self._next_reply(disable_decoding=disable_decoding)

    def _carry_out(self, step: Step) -> StepResult:
        result = StepResult()
        try:
            match step:
                case Exchange(commands):
                    self._exchange(commands, result)
                case OpenLink(address):
                    self._close_link()
                    self._new_link(address).connect()
                case Pause(duration_us):
                    time.sleep(duration_us / 1e6)
        except redis.RedisError as error:
            result.failure, result.is_refusal = error, is_refusal(error)
        return result

    def _exchange(self, commands: list[Words], result: StepResult) -> None:
        link = self._present_link()
        if link.can_read():
            raise redis.ConnectionError("the node has ended the connection")
        result.is_sent = True
        link.send_packed_command(link.pack_commands(map(tuple, commands)))
        while len(result.replies) < len(commands):
            try:
                result.replies.append(link.read_response(disconnect_on_error=False))
            except redis.ResponseError as error:
                result.replies.append(error)
            except redis.TimeoutError:
                if not self._is_busy(link):
                    raise

    def _is_busy(self, link: Any) -> bool:
        probe = self._new_probe(link)
        try:
            probe.send_command(*BUSY_QUERY)
            return bool(probe.read_response() == 1)
        except redis.RedisError:
            return False
        finally:
            probe.disconnect()


class Redis(redis.Redis):
    """`redis.Redis` for a Quorate cluster: each call takes effect once, whichever node fails.

    Args:
        arguments: as in redis-py. `host` may be a list, as in `"db1:7001,db2:7001"`.
        retry_timeout: how many seconds a call keeps trying while no node serves; None for no limit.
            Then it raises `NotExecutedError` or `OutcomeUnknownError`.
        options: as in redis-py, whose retry options have no effect here.
    """

    def __init__(
        self, *arguments: Any, retry_timeout: float | None = RETRY_TIMEOUT_S, **options: Any
    ) -> None:
        self._retry_timeout = retry_timeout
        super().__init__(*arguments, **options)

    def __setattr__(self, name: str, value: Any) -> None:
        if name == "connection_pool":  # `__init__` of redis-py may take a connection right after
            adopt(value, BlockingOnceConnection, self._retry_timeout)
        super().__setattr__(name, value)

    @classmethod
    def from_url(cls, url: str, *arguments: Any, **options: Any) -> Self:
        """As in redis-py; the URL may have several nodes: `redis://db1:7001,db2:7001/0`."""
        url, hosts = split_url(url)
        return cast("Self", super().from_url(url, *arguments, **options | hosts))
