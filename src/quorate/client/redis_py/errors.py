"""The exceptions of `quorate.Redis`, which inherit from both redis-py's and Quorate's.

An application can catch them under either name.
"""

from collections.abc import Callable

import redis

from quorate.client.core import errors


class RedisNotExecutedError(errors.NotExecutedError, redis.ConnectionError):
    pass


class RedisOutcomeUnknownError(errors.OutcomeUnknownError, redis.ConnectionError):
    pass


class RedisLateReplyError(RedisOutcomeUnknownError, redis.ResponseError):
    """Also a `ResponseError`, so that a pipeline keeps its other replies."""


class RedisSessionExpiredError(errors.SessionExpiredError, redis.ConnectionError):
    pass


class RedisReplyLostError(errors.ReplyLostError, redis.ConnectionError):
    pass


class RedisWrongClusterError(errors.WrongClusterError, redis.ConnectionError):
    pass


_CLASSES: dict[type[errors.ClerkError], type[Exception]] = {
    errors.NotExecutedError: RedisNotExecutedError,
    errors.OutcomeUnknownError: RedisOutcomeUnknownError,
    errors.SessionExpiredError: RedisSessionExpiredError,
    errors.ReplyLostError: RedisReplyLostError,
    errors.WrongClusterError: RedisWrongClusterError,
}


parse_error: Callable[[str], Exception] = redis.connection.DefaultParser.parse_error


def for_redis_py(error: errors.ClerkError) -> Exception:
    """Converts a `ClerkError` into the exception that `quorate.Redis` raises.

    A rejected login, setting or certificate becomes redis-py's own exception.
    """
    if error.reply is not None:
        return parse_error(str(error.reply))
    if isinstance(error, errors.TlsError):
        server, _, problem = str(error).partition(": ")
        return redis.ConnectionError(problem.replace("the node", server, 1))
    return _CLASSES[type(error)](str(error))
