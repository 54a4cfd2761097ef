"""The names that a sender shares with a worker's modules, which it does not load."""

import logging

import redis

log = logging.getLogger("quorate.celery")

NO_TICKET = -1
"""Replaces a node's ticket if the consumer has not waited."""
_LIMITED = ("string", "request", "transaction", "memory", "reply")


def exceeds_size_limit(error: redis.ResponseError) -> bool:
    return any(f"{each} exceeds maximum allowed" in str(error) for each in _LIMITED)
