"""Checks that Celery and kombu still have the internals on which this package relies.

Many changes to those internals would cause no error. If kombu renamed a method that we override,
it would just stop calling our version, and a worker crash could lose tasks. So a worker starts
only if all `NAMES` are unchanged. A sender checks that those of its own modules exist.

`tests/repository/test_celery_names.py` keeps the list complete.
"""

import importlib.util
import inspect
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import cache
from importlib import import_module
from types import CodeType
from typing import Any, NamedTuple

from celery.exceptions import ImproperlyConfigured
from kombu.utils.imports import symbol_by_name


class Name(NamedTuple):
    """A name in Celery, kombu or billiard that this package uses or overrides."""

    usage: str
    """The name. For a function, also the arguments that we pass, as in `reject(tag, requeue=)`."""
    owner: str = ""
    """The class or module that must have the name. An instance attribute has no owner."""
    used_by: str = ""
    """A module whose functions must use the name: as an attribute, a keyword or a string."""
    since: tuple[int, ...] = ()
    """The first version of the library that has the name."""

    @property
    def name(self) -> str:
        return self.usage.partition("(")[0]


_REDIS = "kombu.transport.redis"
_VIRTUAL = "kombu.transport.virtual.base"
_EXCHANGES = "kombu.transport.virtual.exchange"
_CHANNEL, _QOS, _TRANSPORT = f"{_REDIS}:Channel", f"{_REDIS}:QoS", f"{_REDIS}:Transport"
_RESULTS = "celery.backends.redis"
_BASE_RESULTS = "celery.backends.base"
_WAITING = "celery.backends.asynchronous"
_BACKEND, _CONSUMER = f"{_RESULTS}:RedisBackend", f"{_RESULTS}:ResultConsumer"
_REQUESTS = "celery.worker.request"
_REQUEST = f"{_REQUESTS}:Request"
_STATE = "celery.worker.state"
_CHILDREN = "celery.concurrency.asynpool"
_POOLS = "celery.concurrency.base"

NAMES = (
    # kombu's transport and channel
    Name("Channel", _TRANSPORT, used_by=_VIRTUAL),
    Name("can_parse_url", _TRANSPORT, used_by="kombu.connection"),
    Name("establish_connection()", _TRANSPORT, used_by="kombu.connection"),
    Name("as_uri(uri, include_password, mask)", _TRANSPORT, used_by="kombu.connection"),
    Name("alt", used_by="kombu.connection"),
    Name("cycle", used_by="kombu.connection"),
    Name("uri_prefix", used_by="kombu.connection"),
    Name("_deliver(message, queue)", _TRANSPORT),
    Name("QoS", _CHANNEL, used_by=_VIRTUAL),
    Name("connection_class", _CHANNEL, used_by=_REDIS),
    Name("connection_class_ssl", _CHANNEL, used_by=_REDIS),
    Name("basic_consume(queue, no_ack, callback, consumer_tag)", f"{_VIRTUAL}:Channel"),
    Name("basic_publish(message, exchange, routing_key)", _CHANNEL, used_by="kombu.messaging"),
    Name("close()", _CHANNEL, used_by=_VIRTUAL),
    Name("_basic_cancel(consumer_tag)", _CHANNEL, used_by=_REDIS),
    Name("_brpop_read()", _CHANNEL, used_by=_REDIS),
    Name("_brpop_start(timeout)", _CHANNEL, used_by=_REDIS),
    Name("_connparams(asynchronous)", _CHANNEL, used_by=_REDIS),
    Name("_create_client(asynchronous)", _CHANNEL, used_by=_REDIS),
    Name("_get_message_priority(message)", _CHANNEL),
    Name("_get_pool(asynchronous)", _CHANNEL, used_by=_REDIS),
    Name("_prepare_virtual_host(vhost)", _CHANNEL),
    Name("_put(queue, message)", _CHANNEL, used_by=_VIRTUAL),
    Name("_put_fanout(exchange, message, routing_key)", _CHANNEL, used_by=_EXCHANGES),
    Name("_get_publish_topic(exchange, routing_key)", _CHANNEL, used_by=_REDIS),
    Name("_q_for_pri(queue, pri)", _CHANNEL),
    Name("_brpop_sent_at", used_by=_REDIS, since=(5, 7)),
    Name("_closing", used_by=_REDIS),
    Name("_in_poll", used_by=_REDIS),
    Name("_qos", used_by=_VIRTUAL),
    Name("_queue_cycle", used_by=_REDIS),
    Name("ack_emulation", used_by=_REDIS),
    Name("brpop_timeout", used_by=_REDIS),
    # kombu's messages and acknowledgements
    Name("Message(payload, channel=)", _CHANNEL),
    Name("codecs", _CHANNEL, used_by=_VIRTUAL),
    Name("_raw", used_by=_VIRTUAL),
    Name("append(message, delivery_tag)", _QOS, used_by=_VIRTUAL),
    Name("append(message, delivery_tag)", f"{_VIRTUAL}:QoS"),
    Name("ack(delivery_tag)", _QOS, used_by=_VIRTUAL),
    Name("ack(delivery_tag)", f"{_VIRTUAL}:QoS"),
    Name("reject(delivery_tag, requeue=)", _QOS, used_by=_VIRTUAL),
    Name("restore_unacked()", _QOS, used_by=_VIRTUAL),
    Name("restore_unacked_once()", _QOS, used_by=_VIRTUAL),
    Name("restore_visible()", _QOS, used_by=_REDIS),
    Name("can_consume_max_estimate()", _QOS),
    Name("_flush()", _QOS),
    Name("_delivered", used_by=_VIRTUAL),
    # Celery's result backend
    Name("ResultConsumer", _BACKEND, used_by=_RESULTS),
    Name("as_uri(include_password)", _BACKEND),
    Name("mark_as_failure(task_id, exc)", _BACKEND, used_by=_REQUESTS),
    Name("on_chord_part_return(request, state, result)", _BACKEND, used_by=_BASE_RESULTS),
    Name("on_task_call(producer, task_id)", _BACKEND, used_by="celery.app.base"),
    Name("store_result(task_id, result, state)", _BACKEND, used_by=_BASE_RESULTS),
    Name("get(key)", _BACKEND, used_by=_BASE_RESULTS),
    Name("set(key, value)", _BACKEND, used_by=_BASE_RESULTS),
    Name("_call_task_errbacks(request, exc, traceback)", _BACKEND, used_by=_BASE_RESULTS),
    Name("_get_result_meta(result, state, traceback, request)", _BACKEND, used_by=_BASE_RESULTS),
    Name("_create_client()", _BACKEND, used_by=_RESULTS),
    Name("_params_from_url(url, defaults)", _BACKEND, used_by=_RESULTS),
    Name("cancel_for(task_id)", _CONSUMER, used_by=_WAITING),
    Name("consume_from(task_id)", _CONSUMER, used_by=_RESULTS),
    Name("drain_events(timeout)", _CONSUMER, used_by=_WAITING),
    Name("reconnect_on_error()", _CONSUMER, used_by=_RESULTS),
    Name("stop()", _CONSUMER),
    Name("_reconnect_pubsub()", _CONSUMER, used_by=_RESULTS),
    Name("uuid", "celery.app.base"),
    Name("uuid", "celery.canvas"),
    Name("subscribed_to", used_by=_RESULTS),
    Name("start()", f"{_WAITING}:Drainer", used_by=_WAITING),
    Name("wait_for(p, wait, timeout=)", f"{_WAITING}:Drainer", used_by=_WAITING),
    # Celery's reports
    Name("filter_hidden_settings(conf)", "celery.app.utils", used_by="celery.app.utils"),
    Name("HIDDEN_SETTINGS", "celery.app.utils"),
    # Celery's worker
    Name("event_dispatcher", used_by="celery.worker.consumer.events"),
    Name("acknowledge()", _REQUEST),
    Name("acknowledged", _REQUEST, used_by=_REQUESTS),
    Name("reject(requeue=)", _REQUEST),
    Name("revoked()", _REQUEST, used_by=_REQUESTS),
    Name("execute_using_pool(pool)", _REQUEST, used_by="celery.worker.worker"),
    Name("_already_cancelled", _REQUEST, used_by=_REQUESTS),
    Name("_success_was_stored()", _REQUEST, used_by=_REQUESTS, since=(5, 7)),
    Name("_context", _REQUEST, used_by=_REQUESTS),
    Name("task_received", "celery.signals", used_by="celery.worker.strategy"),
    Name("task_rejected", "celery.signals", used_by="celery.worker.consumer.consumer"),
    Name("active_requests", _STATE),
    Name("reserved_requests", _STATE),
    Name("revoked", _STATE),
    Name("maybe_shutdown()", _STATE),
    Name("task_ready(request)", _STATE),
    Name("update_strategies()", "celery.worker.consumer:Consumer", "celery.worker.consumer.tasks"),
    Name("strategies", used_by="celery.worker.consumer.consumer"),
    Name("default(task, app, consumer)", "celery.worker.strategy"),
    Name("task_consumer", used_by="celery.worker.consumer.tasks"),
    Name("semaphore", used_by="celery.worker.components"),
    Name("max_concurrency", used_by="celery.worker.components"),
    Name("_localized", "celery.app.trace", used_by="celery.app.trace"),
    # Celery's pools
    Name("num_processes", f"{_POOLS}:BasePool"),
    Name("uses_semaphore", f"{_POOLS}:BasePool"),
    Name("on_apply", f"{_POOLS}:BasePool", used_by=_POOLS),
    Name("terminate_job(pid, signal)", f"{_POOLS}:BasePool", used_by=_REQUESTS),
    Name("flush()", f"{_POOLS}:BasePool", used_by="celery.worker.consumer.consumer"),
    Name("accept_callback", used_by=_REQUESTS),
    Name("callback", used_by=_REQUESTS),
    Name("error_callback", used_by=_REQUESTS),
    Name("timeout_callback", used_by=_REQUESTS),
    Name("_pool", used_by="celery.concurrency.prefork"),
    Name("prefork-timer-shutdown", used_by="celery.concurrency.prefork", since=(5, 6, 1)),
    Name("_flush_writer(proc, writer)", f"{_CHILDREN}:AsynPool"),
    Name("outbound_buffer", used_by=_CHILDREN),
    Name("on_poll_start", used_by=_CHILDREN),
    Name("_active_writers", used_by=_CHILDREN),
    Name("_cache", used_by=_CHILDREN),
    Name("_write_to", used_by=_CHILDREN),
    Name("_writer", used_by=_CHILDREN),
)


def check_owners(*prefixes: str) -> None:
    """Checks only that these modules define their names. A full check would slow a sender down."""
    owned = [each for each in NAMES if each.owner.startswith(prefixes)]
    check(Name(each.name, each.owner, since=each.since) for each in owned)


def check(names: Iterable[Name] = NAMES) -> None:
    """Raises `ImproperlyConfigured` if any of the names differs."""
    names_used_by = cache(_names_used_by)
    problems = [problem for each in names if (problem := _find_problem(each, names_used_by))]
    if problems:
        celery, kombu = (import_module(each).__version__ for each in ("celery", "kombu"))
        raise ImproperlyConfigured(
            f"quorate.celery does not work with Celery {celery} and kombu {kombu}, because "
            "internals that it relies on have changed:\n"
            + "".join(f"  - {problem}\n" for problem in dict.fromkeys(problems))
            + "Upgrade Quorate, or run `pip install 'quorate[celery]'` to get the versions of "
            "Celery and kombu that it supports."
        )


def _find_problem(entry: Name, names_used_by: Callable[[str], set[object] | None]) -> str | None:
    library = import_module((entry.owner or entry.used_by).partition(".")[0])
    if library.VERSION[:3] < entry.since:
        return None
    if entry.owner:
        path = f"{entry.owner.replace(':', '.')}.{entry.name}"
        try:
            owner = symbol_by_name(entry.owner if ":" in entry.owner else f"{entry.owner}:")
            value = getattr(owner, entry.name)
        except ImportError, AttributeError:
            return f"{path} does not exist"
        if "(" in entry.usage and (signature := _signature(owner, entry.name, value)) is not None:
            arguments = entry.usage.removeprefix(entry.name).strip("()").replace(",", " ").split()
            if not _accepts(signature, arguments):
                return f"{path}{signature} cannot be called as {entry.usage}"
    names = names_used_by(entry.used_by) if entry.used_by else None
    if names is not None and entry.name not in names:
        return f"{entry.used_by} no longer uses {entry.name!r}"
    return None


def _signature(owner: object, name: str, function: Any) -> inspect.Signature | None:  # noqa: ANN401
    """Returns the parameters without `self`, or None if a wrapper hides them."""
    stored = inspect.getattr_static(owner, name, None)
    is_static = isinstance(stored, type | staticmethod | classmethod)
    is_method = isinstance(owner, type) and not is_static
    with suppress(TypeError, ValueError):
        signature = inspect.signature(function)
        parameters = list(signature.parameters.values())
        if is_method and parameters and parameters[0].kind != inspect.Parameter.VAR_POSITIONAL:
            del parameters[0]
        return signature.replace(parameters=parameters)
    return None


def _accepts(signature: inspect.Signature, arguments: list[str]) -> bool:
    """Whether the call works, and no argument would end up in another parameter than its own."""
    positional = [each for each in arguments if not each.endswith("=")]
    keywords = {each.removesuffix("="): None for each in arguments if each.endswith("=")}
    try:
        bound = signature.bind(*positional, **keywords).arguments
    except TypeError:
        return False
    return all(bound.get(each) == each for each in positional if each in signature.parameters)


def _names_used_by(module: str) -> set[object] | None:
    """Returns the names and constants in a module's functions, or None if they are unknown.

    The module's loader supplies the bytecode. So this needs no source file, and is not misled by
    instrumentation that has replaced the functions.
    """
    try:
        spec = importlib.util.find_spec(module)
    except ImportError:
        spec = None
    if spec is None:
        return set()
    get_code = getattr(spec.loader, "get_code", None)
    with suppress(ImportError, OSError):
        if get_code is not None and (code := get_code(module)) is not None:
            return _names_in(code)
    return None


def _names_in(code: CodeType) -> set[object]:
    is_function = code.co_flags & inspect.CO_OPTIMIZED  # a class body only defines its names
    names: set[object] = set(code.co_names if is_function else ())
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            names |= _names_in(constant)
        elif is_function:  # the keywords of a call are a tuple
            names.update(constant if isinstance(constant, tuple) else [constant])
    return names
