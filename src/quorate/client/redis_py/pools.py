"""Converts a redis-py connection pool so that it creates Quorate's connections.

This module also validates the pool's options, and parses hosts and URLs that list several nodes.
"""

import os
import re
import ssl
import threading
from functools import lru_cache
from inspect import signature
from typing import Any, ClassVar, Self, cast

import redis.asyncio

from quorate.client.core.engine.cluster_pin import ClusterPin
from quorate.client.core.engine.route import KnownCluster
from quorate.client.drivers.notices import MAX_KNOWN_CLUSTERS, nearest_at, outages_at
from quorate.client.redis_py.copied_options import PoolOptions, unpacked
from quorate.protocol.addresses import address_texts, is_bare_port, parse_servers
from quorate.runtime.clock import wall_clock_ms
from quorate.runtime.tls.session import OMITTED_CHECKS, REQUIRED_CHECKS

RETRY_TIMEOUT_S = 30.0
SOCKET_TIMEOUT_S = 5.0
"""Replaces a `socket_timeout` of None, with which a call would wait for a frozen node forever."""
CLERK_ATTRIBUTE = "_quorate_clerk"  # it stores the Clerk of `coordination` on a pool of any class

_SEVERAL_HOSTS = re.compile(r"(\w+://(?:[^/?#]*@)?)([^/?#@]*,[^/?#@]*)([/?#].*|)")
_CUT_PASSWORD = re.compile(r"\w+://[^/?#@:]*:[^/?#@]*([/#][^?]*|\?[^=]*)@")
"""Matches a URL whose password contains an unescaped `/`, `?` or `#`. redis-py would mistake the
start of that password for a port, and reveal it in an error message.
"""
_UNSUPPORTED = (
    "quorate.Redis does not support Unix sockets, Sentinel or client-side caching: "
    "give it the addresses of nodes, as in host='db1:7001,db2:7001'"
)
_lock = threading.RLock()  # Ctrl-C can leave it held, which must not block the same thread


class OncePool:
    """A mixin that makes a redis-py pool create Quorate's connections and accept several hosts."""

    _connection_type: ClassVar[type[Any]]

    def make_connection(self) -> Any:
        # This is not done in `__init__`, because applications change or copy a pool's options
        # before they use the pool.
        adopt(self, self._connection_type, RETRY_TIMEOUT_S)
        return super().make_connection()  # type: ignore[misc]

    @classmethod
    def from_url(cls, url: str, **options: Any) -> Self:
        """As in redis-py; the URL may have several nodes: `redis://db1:7001,db2:7001/0`."""
        url, hosts = split_url(url)
        return cast("Self", super().from_url(url, **options | hosts))  # type: ignore[misc]


def take_clerk(pool: Any) -> Any:
    """Removes a pool's Clerk and returns it, or None. The next use makes a new one."""
    return vars(pool).pop(CLERK_ATTRIBUTE, None)


def adopt(pool: Any, connection_class: type[Any], retry_timeout: float | None) -> None:
    """Replaces the class of a pool's connections, unless that was done before.

    Args:
        pool: a pool of redis-py.
        connection_class: a subclass of `OnceConnection`.
        retry_timeout: for the connections, unless the pool has that option.

    Raises:
        ValueError: the pool or its options cannot be used.
    """
    with _lock:
        if connection_class not in getattr(pool.connection_class, "__mro__", ()):
            pool.connection_kwargs = _adopted_options(pool, retry_timeout)
            pool.connection_class = connection_class
        if isinstance(pool, redis.ConnectionPool) and type(pool.connection_kwargs) is dict:
            pool.connection_kwargs = PoolOptions(pool.connection_kwargs, connection_class)


def _adopted_options(pool: Any, retry_timeout: float | None) -> dict[str, Any]:
    if getattr(pool, "cache", None):
        raise ValueError(_UNSUPPORTED)
    options = {"retry_timeout": retry_timeout} | unpacked(pool.connection_kwargs)
    options = once_options(pool.connection_class, options)
    made = ("_available_connections", "_in_use_connections", "_connections")
    if any(getattr(pool, name, None) for name in made):
        raise ValueError("this pool has plain connections already: give quorate.Redis a new one")
    return options


def once_options(link_class: type[Any], options: dict[str, Any]) -> dict[str, Any]:
    """Converts the options of a plain `link_class` connection into `OnceConnection` options.

    Raises:
        ValueError: the options cannot be used.
    """
    if "path" in options or "connection_pool" in options:
        raise ValueError(_UNSUPPORTED)
    timeout = options["retry_timeout"]
    if timeout is not None and not 0 < float(timeout) < float("inf"):
        raise ValueError(
            f"retry_timeout must be a number of seconds above 0 or None, not {timeout}"
        )
    cluster_of(options)  # checks the addresses
    # Record the timeout now. RQ later increases `socket_timeout` to outlast its blocking pops, and
    # a frozen node would then stall a call for that long.
    link_timeout = options.get("socket_timeout") or SOCKET_TIMEOUT_S
    own = {"link_class": link_class, "link_timeout": link_timeout, "cluster_pin": ClusterPin()}
    return options | own | _certificate_checks(link_class, options)


def _certificate_checks(link_class: type[Any], options: dict[str, Any]) -> dict[str, Any]:
    """Returns options that verify certificates as nodes do, unless the caller has set them.

    redis-py 5 does not check the host name by default. Older releases also lack the options for
    flags, and use Python's default flags.
    """
    if not issubclass(link_class, redis.SSLConnection | redis.asyncio.SSLConnection):
        return {}
    verifies = options.get("ssl_cert_reqs", "required") not in {None, "none", ssl.CERT_NONE}
    names = {"ssl_check_hostname": verifies and options.get("ssl_check_hostname", True)}
    checks = {
        "ssl_include_verify_flags": [REQUIRED_CHECKS],
        "ssl_exclude_verify_flags": [OMITTED_CHECKS],
    }
    is_supported = checks.keys() <= signature(redis.SSLConnection).parameters.keys()
    is_set = any(options.get(name) is not None for name in checks)
    return names | checks if is_supported and not is_set else names


def with_library(options: dict[str, Any]) -> dict[str, Any]:
    """Adds redis-py's version, which each client and connection would otherwise read from disk."""
    kind = getattr(redis, "DriverInfo", None)
    if kind is None or options.keys() & {"driver_info", "lib_name", "lib_version"}:
        return options
    return options | {"driver_info": kind(lib_version=redis.__version__)}


def split_url(url: str) -> tuple[str, dict[str, Any]]:
    """Moves a list of hosts, which redis-py cannot parse, from a URL into options."""
    if _CUT_PASSWORD.match(url):
        raise ValueError("bad URL: in its password, write %2F, %3F and %23 for /, ? and #")
    found = _SEVERAL_HOSTS.fullmatch(url)
    return (url, {}) if found is None else (found[1] + found[3], {"host": found[2]})


def cluster_of(options: dict[str, Any]) -> KnownCluster:
    """Returns the process-wide shared state for the cluster that these options refer to."""
    hosts, port = options.get("host"), options.get("port", 6379)
    texts = address_texts("localhost" if hosts is None else hosts)
    return _known_cluster(parse_servers([_with_port(host, port) for host in texts]))


def _with_port(host: str, port: int) -> str:
    if is_bare_port(host):
        return host
    if ":" not in host or host.endswith("]"):
        return f"{host}:{port}"
    is_bare_ipv6 = host.count(":") > 1 and not {"[", "/"} & set(host)
    return f"[{host}]:{port}" if is_bare_ipv6 else host


@lru_cache(maxsize=MAX_KNOWN_CLUSTERS)
def _known_cluster(given: tuple[str, ...]) -> KnownCluster:
    return KnownCluster(
        given, outages=outages_at(given), nearest=nearest_at(given), read_date_ms=wall_clock_ms
    )


os.register_at_fork(
    before=_lock.acquire, after_in_parent=_lock.release, after_in_child=_lock.release
)
