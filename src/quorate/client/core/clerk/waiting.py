"""Converts requests and replies for a Clerk's blocking commands and subscriptions.

A blocking command or subscription occupies a connection, and would delay all other calls in
`ClerkCore`. Both therefore use `core.pipelines`, with the Clerk's connection parameters (`Route`).
This module translates between the Clerk's types and those of `core.pipelines`.
"""

from collections.abc import Iterable
from typing import Any, NamedTuple

from quorate.client.core.clerk.arguments import encode
from quorate.client.core.clerk.operations import Operation
from quorate.client.core.clerk.replies import UnexpectedReplyError
from quorate.client.core.engine.cluster_view import LEADER_QUERY
from quorate.client.core.errors import OutcomeUnknownError, error_of
from quorate.client.core.pipelines.requests import Words
from quorate.client.core.pipelines.subscriber import MessageGap
from quorate.protocol.replies import ErrorReply

FIND_CLUSTER = Operation(LEADER_QUERY.arguments(), False, lambda _: None)
"""An initial call that makes `ClerkCore` discover the cluster and its members."""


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


def result_of[Result](operation: Operation[Result], reply: Any) -> Result:
    """Returns the result of a waiting call, or raises its error."""
    if isinstance(reply, ErrorReply):
        raise error_of(reply)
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
    """Converts an item from `SubscriberCore` into a message or a gap.

    Returns None for a confirmation. If the item is an error, raises it.
    """
    match item:
        case [b"message", bytes(channel), bytes(data)]:
            return ChannelMessage(channel, data)
        case [b"pmessage", bytes(pattern), bytes(channel), bytes(data)]:
            return ChannelMessage(channel, data, pattern)
        case Exception():
            raise item
        case ErrorReply():
            raise error_of(item)
    return item if isinstance(item, MessageGap) else None
