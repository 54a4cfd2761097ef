"""Exceptions that programs can catch by the names of either redis-py or Quorate."""

import redis

from quorate.client.connection.access import tls_problem
from quorate.client.core import errors


class RedisNotExecutedError(errors.NotExecutedError, redis.ConnectionError):
    pass


class RedisOutcomeUnknownError(errors.OutcomeUnknownError, redis.ConnectionError):
    pass


class RedisSessionExpiredError(errors.SessionExpiredError, redis.ConnectionError):
    pass


class RedisReplyLostError(errors.ReplyLostError, redis.ConnectionError):
    pass


class RedisWrongClusterError(errors.WrongClusterError, redis.ConnectionError):
    pass


_CLASSES: dict[type[errors.ClerkError], type[Exception]] = {
    errors.CommandError: redis.ResponseError,
    errors.NotExecutedError: RedisNotExecutedError,
    errors.OutcomeUnknownError: RedisOutcomeUnknownError,
    errors.SessionExpiredError: RedisSessionExpiredError,
    errors.ReplyLostError: RedisReplyLostError,
    errors.WrongClusterError: RedisWrongClusterError,
}


def for_redis_py(error: errors.ClerkError) -> Exception:
    return _CLASSES[type(error)](str(error))


def is_refusal(error: Exception) -> bool:
    """Whether a link has failed because of its login, a certificate or a setting."""
    is_login_or_setting = isinstance(error, redis.AuthenticationError | redis.ResponseError)
    return is_login_or_setting or bool(tls_problem(error.__context__))
