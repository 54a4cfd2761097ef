"""The names that a sender shares with a worker's modules, which it does not load."""

import logging

import redis

log = logging.getLogger("quorate.celery")

NO_TICKET = -1
"""Replaces a node's ticket if the consumer has not waited."""
_LIMITED = ("string", "request", "transaction", "memory", "reply")
SENDERS_TAG = "quorate_sent_as"
"""The property that keeps a message's first delivery tag, which a redelivery does not change."""
RUN_FIELD = "quorate_run"
"""The field of a stored result that names its run: the `SENDERS_TAG` and the number of retries."""


def exceeds_size_limit(error: redis.ResponseError) -> bool:
    return any(f"{each} exceeds maximum allowed" in str(error) for each in _LIMITED)
