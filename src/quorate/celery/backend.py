"""Celery's result backend for Redis, on connections that move to another node by themselves.

Celery makes a backend for each thread or greenlet, which may live for only one task or web request,
and never closes it. So all backends share their connections, for commands and for `results`.

Celery reads a task's state before it stores the next one, because nothing may overwrite a success.
That state is nearly always missing, or was stored by the same backend. So the backend guesses the
state instead of reading it, and a script stores the next state unless the guess was wrong.
"""

# The base classes have no types, and are meant to be changed by these private methods.
# mypy: allow-subclassing-any
# ruff: noqa: ANN401

import weakref
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import dataclass
from functools import cached_property
from typing import Any

import redis
from celery import states
from celery.app.defaults import DEFAULTS
from celery.backends import redis as celery_redis
from celery.exceptions import BackendStoreError, ChordError
from celery.result import task_join_will_block

from quorate.celery import reserve
from quorate.celery.options import outage_options, this_process
from quorate.celery.results import ResultConsumer, SharedClient
from quorate.celery.shared import RUN_FIELD, SENDERS_TAG, log
from quorate.celery.urls import (
    check_nothing_is_ignored,
    hide_passwords,
    host_options,
    node_urls,
    timeout_options,
)
from quorate.protocol.client_libraries import MAX_RESERVED_RESULT_BYTES
from quorate_kombu import TRANSPORT_NAME

MAX_SCRIPTED_BYTES = 64 * 1024
"""A larger state is stored without a script, whose memory is limited."""

# The arguments: the new state, the guess, and the seconds until it expires (0 for never).
_STORE = """local stored = redis.call('GET', KEYS[1])
if stored and stored ~= ARGV[2] then return 0 end
if ARGV[3] == '0' then redis.call('SET', KEYS[1], ARGV[1])
else redis.call('SETEX', KEYS[1], ARGV[3], ARGV[1]) end
redis.call('PUBLISH', KEYS[1], ARGV[1])
return 1"""


@dataclass(slots=True)
class _Guess:
    """What a task's key probably holds, while Celery stores the task's next state."""

    key: bytes
    value: bytes | None
    is_wrong: bool = False


class _Client(SharedClient, reserve.Client):
    """The connections that the backends share, which can also write to the reserve."""


_guess = ContextVar[_Guess | None]("guess", default=None)
_clients = weakref.WeakKeyDictionary[Any, dict[object, SharedClient]]()
"""The clients of each Celery app, by their options."""


class Backend(celery_redis.RedisBackend):
    """Celery's result backend for Redis. The first URL gives the login and the database."""

    ResultConsumer = ResultConsumer
    _next_guess = _Guess(b"", None)

    def on_task_call(self, producer: Any, task_id: str) -> None:  # noqa: ARG002
        """Subscribes to the result before the task is sent, unless this process may not wait."""
        if not task_join_will_block():
            self.result_consumer.expect(task_id)

    def store_result(
        self, task_id: str, result: Any, state: str, *others: Any, **options: Any
    ) -> Any:
        try:
            return self._store_by_guess(task_id, result, state, *others, **options)
        except redis.exceptions.OutOfMemoryError:
            if not (this_process.is_worker and state in states.ALL_STATES):
                raise
        # After an exception, Celery would drop the task, or skip its chain, chord and errbacks.
        if state in states.READY_STATES:
            state, result = self._small_outcome(state, result)
            for request in (options.get("request"), None):  # `result_extended` adds its arguments
                with suppress(redis.exceptions.OutOfMemoryError), reserve.allowed():
                    return self._store_by_guess(task_id, result, state, request=request)
        log.warning("the cluster is full, so task %s cannot store the state %s", task_id, state)
        return result

    def on_chord_part_return(
        self, request: Any, state: str, result: Any, *others: Any, **options: Any
    ) -> Any:
        try:
            return super().on_chord_part_return(request, state, result, *others, **options)
        except redis.exceptions.OutOfMemoryError:
            if not this_process.is_worker:
                raise
        outcome = self._small_outcome(state, result)
        try:
            with reserve.allowed():
                return super().on_chord_part_return(request, *outcome, *others, **options)
        except redis.exceptions.OutOfMemoryError:
            error = ChordError(f"the part {request.id} does not fit: raise maxmemory")
            return self.chord_error_from_stack(self.app.signature(request.chord), error)

    def _get_result_meta(
        self, result: Any, state: str, traceback: Any, request: Any, *others: Any, **options: Any
    ) -> Any:
        """Names the run, because a task id may be used again (see `lost`)."""
        meta = super()._get_result_meta(result, state, traceback, request, *others, **options)
        fields = getattr(request, "request_dict", None) or getattr(request, "__dict__", {})
        if tag := (fields.get("properties") or {}).get(SENDERS_TAG):
            meta[RUN_FIELD] = [tag, fields.get("retries") or 0]
        return meta

    def _small_outcome(self, state: str, result: Any) -> tuple[str, Any]:
        """Returns the state and result to store in the reserve."""
        if len(self.encode(self.encode_result(result, state))) <= MAX_RESERVED_RESULT_BYTES:
            return state, result
        outcome = type(result).__name__ if isinstance(result, BaseException) else "result"
        reason = f"the task ended with {state}, but its {outcome} does not fit: raise maxmemory"
        return states.FAILURE, BackendStoreError(reason)

    def _store_by_guess(
        self, task_id: str, result: Any, state: str, *others: Any, **options: Any
    ) -> Any:
        key, last = self.get_key_for_task(task_id), self._next_guess
        guess = _Guess(key, last.value if last.key == key else None)
        token = _guess.set(guess)
        try:
            stored = super().store_result(task_id, result, state, *others, **options)
        finally:
            _guess.reset(token)
        if guess.is_wrong:
            return super().store_result(task_id, result, state, *others, **options)
        if state not in states.READY_STATES:  # Celery would not try to overwrite a success
            self._next_guess = guess
        return stored

    def get(self, key: bytes) -> Any:
        guess = _guess.get()
        return guess.value if guess is not None and guess.key == key else super().get(key)

    def set(self, key: bytes, value: Any, *others: Any, **options: Any) -> None:
        guess = _guess.get()
        if guess is None or guess.key != key:
            super().set(key, value, *others, **options)
            return
        data = self._encoder.encode(value)
        expires = self.expires if options.get("expires") is None else options["expires"]
        if not self.ensure(self._try_script, (guess, data, expires or 0)):
            stored = super().get(key)
            if stored is not None and self._encoder.encode(stored) not in (guess.value, data):
                guess.is_wrong = True
                return
            super().set(key, value, *others, **options)
        guess.value = data if len(data) <= MAX_SCRIPTED_BYTES else None

    def _try_script(self, guess: _Guess, data: bytes, expires: int) -> bool:
        """After an error, Celery's own commands either work or report the cause."""
        arguments = (guess.key, data, guess.value or b"", expires)
        if len(data) <= MAX_SCRIPTED_BYTES:
            with suppress(redis.ResponseError):
                return bool(self.client.eval(_STORE, 1, *arguments))
        return False

    @cached_property
    def _encoder(self) -> Any:
        return self.client.get_encoder()

    def _params_from_url(self, url: str, defaults: dict[str, Any]) -> dict[str, Any]:
        if str(self.app.conf.result_backend).startswith(f"{TRANSPORT_NAME}+"):
            check_nothing_is_ignored([url])
        urls = node_urls([url])
        overrides = host_options(urls) | timeout_options(urls[0])
        options: dict[str, Any] = super()._params_from_url(urls[0], defaults) | overrides
        options.pop("visibility_timeout", None)  # it is meant for a broker with the same URL
        if urls[0].startswith("rediss:"):
            options.setdefault("ssl_cert_reqs", "required")  # Celery has no default
        return options

    def _create_client(self, **options: Any) -> redis.Redis:
        if options.get("socket_timeout") == DEFAULTS["redis_socket_timeout"]:
            del options["socket_timeout"]  # frozen nodes would hold a call for two minutes
        options |= outage_options() | {"max_connections": 2**31}  # one for each waiting thread
        # Other values, such as a credential provider, are new objects for each backend.
        plain = [each for each in options.items() if isinstance(each[1], str | float | int | None)]
        clients, key = _clients.setdefault(self.app, {}), (self.url, *plain)
        if key not in clients:
            clients[key] = _Client(options)
        return clients[key]

    def as_uri(self, include_password: bool = False) -> str:  # noqa: FBT001, FBT002
        url: str = self.url or "redis://"
        return url if include_password else hide_passwords(url)
