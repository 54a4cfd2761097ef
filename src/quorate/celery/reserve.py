"""Lets a worker finish accepted work in a full cluster, or store that the work has failed.

A transaction may use the reserve above `maxmemory` if it contains a script with `allow-oom`. Each
set of write commands has its own account there, and never gets more than it leaves for the others
(see `kv.data.reserve`). So retries, follow-ups, states and chords each have a bounded share.

A *follow-up* is a task that Celery itself sends for an accepted one: the next task of a chain, a
link, an errback, a chord's callback or a replacement. What a task's own code sends is new work.

The reserve is tried only after a write has failed with `OOM`.
"""

# redis-py's commands have no precise types.
# ruff: noqa: ANN401

import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from itertools import pairwise
from typing import Any

import redis

from quorate.celery.options import this_process

_ALLOW = "#!lua flags=allow-oom\n"
_is_allowed = ContextVar("is_allowed", default=False)


def is_sending_follow_up() -> bool:
    """Whether Celery is applying a signature in a worker. Only the call stack shows that."""
    frames = (frame for frame, _ in traceback.walk_stack(None))
    calls = ((each.f_globals.get("__name__", ""), each.f_code.co_name) for each in frames)
    return this_process.is_worker and any(
        call in (("celery.canvas", "apply_async"), ("celery.canvas", "delay"))
        and caller.startswith(("celery.app.", "celery.backends."))
        for call, (caller, _) in pairwise(calls)
    )


@contextmanager
def allowed() -> Iterator[None]:
    """Lets a `Client` use the reserve."""
    token = _is_allowed.set(True)
    try:
        yield
    finally:
        _is_allowed.reset(token)


@contextmanager
def unwrap_oom() -> Iterator[None]:
    """Raises the `OOM` error for which a transaction was rolled back."""
    try:
        yield
    except redis.exceptions.ExecAbortError as error:
        if "because of: OOM " not in str(error):
            raise
        raise redis.exceptions.OutOfMemoryError(*error.args) from None


class Client(redis.Redis):
    """Retries a rejected write in the reserve, if that is `allowed` or prepares a follow-up."""

    def execute_command(self, *arguments: Any, **options: Any) -> Any:
        try:
            return super().execute_command(*arguments, **options)  # type: ignore[no-untyped-call]
        except redis.exceptions.OutOfMemoryError:
            if not (_is_allowed.get() or is_sending_follow_up()):
                raise
        return self.pipeline().execute_command(*arguments, **options).execute()[0]

    def pipeline(self, transaction: bool = True, shard_hint: Any = None) -> Any:  # noqa: FBT001, FBT002
        return _Pipeline(self.connection_pool, self.response_callbacks, transaction, shard_hint)


class _Pipeline(redis.client.Pipeline):
    transaction: Any  # a flag that hides the client's method

    def execute(self, raise_on_error: bool = True) -> Any:  # noqa: FBT001, FBT002
        commands, may_retry = self.command_stack, self.transaction and not self.watching
        try:
            with unwrap_oom():
                return super().execute(raise_on_error)
        except redis.exceptions.OutOfMemoryError:
            if not (may_retry and (_is_allowed.get() or is_sending_follow_up())):
                raise
        self.command_stack = commands
        self.eval(_ALLOW, 0)
        with unwrap_oom():
            return super().execute(raise_on_error)[:-1]
