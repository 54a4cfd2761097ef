"""Lets a pool of redis-py make Quorate's connections."""

import os
import re
import threading
from functools import lru_cache
from typing import Any

from quorate.client.core.cluster_pin import ClusterPin
from quorate.client.core.pipelines.known_cluster import KnownCluster
from quorate.protocol.addresses import address_texts, parse_servers

RETRY_TIMEOUT_S = 30.0
MAX_KNOWN_CLUSTERS = 1024

_SEVERAL_HOSTS = re.compile(r"(\w+://(?:[^/?#]*@)?)([^/?#@]*,[^/?#@]*)([/?#].*|)")
_lock = threading.Lock()


def adopt(pool: Any, connection_class: type[Any], retry_timeout: float | None) -> None:
    """Replaces the class of a pool's connections, unless that was done before.

    Raises:
        ValueError: the pool or its options cannot be used.
    """
    with _lock:
        if pool.connection_class is connection_class:
            return
        options = pool.connection_kwargs
        if "path" in options or "connection_pool" in options or getattr(pool, "cache", None):
            raise ValueError(
                "quorate.Redis works without Unix sockets, Sentinel and client-side caching: "
                "give it the addresses of nodes, as in host='db1:7001,db2:7001'"
            )
        made = ("_available_connections", "_in_use_connections", "_connections")
        if any(getattr(pool, name, None) for name in made):
            raise ValueError(
                "this pool has plain connections already: give quorate.Redis a new one"
            )
        timeout = options.setdefault("retry_timeout", retry_timeout)
        if timeout is not None and not 0 < float(timeout) < float("inf"):
            raise ValueError(f"retry_timeout is a number of seconds above 0 or None, not {timeout}")
        cluster_of(options)
        options["cluster_pin"] = ClusterPin()
        options["link_class"], pool.connection_class = pool.connection_class, connection_class


def split_url(url: str) -> tuple[str, dict[str, Any]]:
    """Moves a list of hosts, which redis-py cannot parse, from a URL into options."""
    found = _SEVERAL_HOSTS.fullmatch(url)
    return (url, {}) if found is None else (found[1] + found[3], {"host": found[2]})


def cluster_of(options: dict[str, Any]) -> KnownCluster:
    """Returns this process's shared state of the cluster that these connection options name."""
    hosts, port = options.get("host"), options.get("port", 6379)
    texts = address_texts("localhost" if hosts is None else hosts)
    return _known_cluster(parse_servers([_with_port(host, port) for host in texts]))


def _with_port(host: str, port: int) -> str:
    if ":" not in host or host.endswith("]"):
        return f"{host}:{port}"
    is_bare_ipv6 = host.count(":") > 1 and not {"[", "/"} & set(host)
    return f"[{host}]:{port}" if is_bare_ipv6 else host


@lru_cache(maxsize=MAX_KNOWN_CLUSTERS)
def _known_cluster(given: tuple[str, ...]) -> KnownCluster:
    return KnownCluster(given)


os.register_at_fork(
    before=_lock.acquire, after_in_parent=_lock.release, after_in_child=_lock.release
)
