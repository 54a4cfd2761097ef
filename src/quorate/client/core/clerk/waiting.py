"""A Clerk's waiting calls and subscriptions, each of which occupies a connection.

They do not pass `ClerkCore`, where they would hold up all other calls. They use `core.pipelines`,
with the Clerk's addresses and its pin. This module translates between the two.
"""

import random
from collections.abc import Iterable
from typing import Any, NamedTuple, TypeVar

from quorate.client.core.clerk.arguments import encode
from quorate.client.core.clerk.core import ClerkCore
from quorate.client.core.clerk.deadlines import deadline_after
from quorate.client.core.clerk.link import LEADER_QUERY
from quorate.client.core.clerk.operations import Operation
from quorate.client.core.clerk.replies import UnexpectedReplyError
from quorate.client.core.errors import OutcomeUnknownError, error_of
from quorate.client.core.outages import OutageWatch
from quorate.client.core.pipelines.client_state import ClientState
from quorate.client.core.pipelines.known_cluster import KnownCluster
from quorate.client.core.pipelines.steps import Words
from quorate.client.core.pipelines.subscriber import MessageGap
from quorate.client.core.settings import ClerkSettings
from quorate.protocol.replies import ErrorReply
from quorate.wire.resp_client import ReceivedReply

Result = TypeVar("Result")

FIND_CLUSTER = Operation(LEADER_QUERY.arguments(), False, lambda _: None)
"""A first call, from which `ClerkCore` learns the cluster and its members."""


class ChannelMessage(NamedTuple):
    """A published message.

    Attributes:
        channel: the channel to which it was published.
        data: its contents.
        pattern: the subscribed pattern that matches; None for a subscribed channel.
    """

    channel: bytes
    data: bytes
    pattern: bytes | None = None


class NodeRefusalError(Exception):
    """An error reply, in the form that `core.pipelines` expects. Callers never see it."""

    def __init__(self, reply: ErrorReply) -> None:
        super().__init__(str(reply))
        self.reply = reply


class WaitingStates:
    """Makes the states of such connections. They share their sessions and the choice of a node."""

    def __init__(
        self,
        servers: tuple[str, ...],
        settings: ClerkSettings,
        rng: random.Random,
        outages: OutageWatch,
    ) -> None:
        self._cluster = KnownCluster(
            servers, learns_members=settings.learns_servers, outages=outages
        )
        self._reply_timeout_us = settings.reply_timeout_us
        self._rng = rng

    def close_sessions(self, now: int) -> list[tuple[bytes, ...]]:
        """Returns the requests that end the sessions which no call uses."""
        return self._cluster.close_sessions(now)

    def prepare(
        self, core: ClerkCore, timeout: float | None, idle: ClientState | None = None
    ) -> ClientState:
        """Returns the state for one call; `timeout` limits how long no node may serve it."""
        self._cluster.more_addresses = core.known_servers
        state = idle or ClientState(
            self._cluster, None, self._rng, core.pin, reply_timeout_us=self._reply_timeout_us
        )
        state.set_timeout(deadline_after(timeout, 0))
        return state


def with_exceptions(reply: ReceivedReply) -> Any:  # noqa: ANN401 - a reply
    """Replaces the error replies by exceptions, also in the reply to a batch."""
    if isinstance(reply, list):
        return [NodeRefusalError(each) if isinstance(each, ErrorReply) else each for each in reply]
    return NodeRefusalError(reply) if isinstance(reply, ErrorReply) else reply


def for_caller(error: Exception) -> Exception:
    return error_of(error.reply) if isinstance(error, NodeRefusalError) else error


def result_of(operation: Operation[Result], reply: Any) -> Result:  # noqa: ANN401 - a reply
    """Returns the result of a waiting call, or raises its error."""
    if isinstance(reply, Exception):
        raise for_caller(reply)
    try:
        return operation.result_of(reply)
    except UnexpectedReplyError as error:
        raise OutcomeUnknownError(str(error)) from None


def subscribe_commands(
    channels: tuple[bytes | str, ...], patterns: Iterable[bytes | str]
) -> list[Words]:
    """Returns the commands that begin a subscription."""
    if isinstance(patterns, bytes | str):
        raise TypeError("patterns must be a list, not a single string")
    commands = [
        [b"SUBSCRIBE", *[encode("channel", channel) for channel in channels]],
        [b"PSUBSCRIBE", *[encode("pattern", pattern) for pattern in patterns]],
    ]
    if not (needed := [words for words in commands if len(words) > 1]):
        raise ValueError("at least one channel or pattern is needed")
    return needed


def received_of(item: object) -> ChannelMessage | MessageGap | None:
    """Converts an item of `SubscriberState`; None for a confirmation. Raises an error."""
    match item:
        case [b"message", bytes(channel), bytes(data)]:
            return ChannelMessage(channel, data)
        case [b"pmessage", bytes(pattern), bytes(channel), bytes(data)]:
            return ChannelMessage(channel, data, pattern)
        case Exception():
            raise for_caller(item)
    return item if isinstance(item, MessageGap) else None
