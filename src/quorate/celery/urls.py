"""Reads the URLs of the broker and the result backend, and keeps their passwords out of reports.

A setting lists the nodes in several URLs, or in one URL with commas between the hosts. kombu and
Celery can parse only the URL of a single node, so `node_urls` converts both forms into such URLs.

No error message quotes a URL. If a password is not percent-encoded, any part of the URL may be a
part of the password.
"""

# Celery passes any setting.
# ruff: noqa: ANN401

import math
import re
from collections.abc import Iterable, Mapping
from typing import Any
from urllib.parse import parse_qsl, quote, unquote, urlsplit

from celery.app import utils as celery_reports
from kombu.utils.url import maybe_sanitize_url, parse_url

from quorate_kombu import TRANSPORT_NAME

_HOST = r"(?:\[[\w:.%]+\]|[\w.%-]*)(?::\d*)?"
_URL = re.compile(
    r"(?:(?:[\w.:]+\+)?(?P<scheme>\w+)://(?:(?P<login>[^/?#]*)@)?)?"
    rf"(?P<hosts>{_HOST}(?:,{_HOST})*)(?P<database>/[/\d]*)?(?P<query>\?(?![^=]*@)[^#]*)?"
    r"(?:#[^@]*)?"
)
_TIMEOUTS = ("visibility_timeout", "retry_timeout", "socket_timeout")
_TLS_OPTIONS = (
    "ssl_ca_certs",
    "ssl_cert_reqs",
    "ssl_check_hostname",
    "ssl_certfile",
    "ssl_keyfile",
)

_REDIS_SCHEME = re.compile(r"rediss?://", re.IGNORECASE)
_PASSWORDS = re.compile(r"(://[^:/]*:)(?:(?!://).)*(?=@)|(password=)[^&;]*", re.DOTALL)
"""A password ends at the last `@` before the next URL, even if it is not percent-encoded."""


def node_urls(urls: Iterable[str]) -> list[str]:
    """Returns a URL for each node, with the login, the database and the query of the first URL.

    They all use TLS if any of `urls` does, so that no password is sent unencrypted by mistake.

    Raises:
        ValueError: a URL is malformed.
    """
    parsed = _parse(urls)
    first = parsed[0]
    has_tls_options = not _query(first["query"][1:]).keys().isdisjoint(_TLS_OPTIONS)
    is_tls = has_tls_options or any(url["scheme"].lower() == "rediss" for url in parsed)
    scheme = "rediss" if is_tls else "redis"
    login = ":".join(quote(unquote(part), safe="") for part in first["login"].split(":", 1))
    start, end = f"{scheme}://{login and login + '@'}", first["database"] + first["query"]
    hosts = dict.fromkeys(host for url in parsed for host in url["hosts"].split(","))
    return [start + host + end for host in hosts]


def check_nothing_is_ignored(urls: Iterable[str]) -> None:
    """Raises `ValueError` if a part of these URLs would have no effect.

    This applies only to `quorate+`. The other ways to select Quorate have always ignored mistakes.
    """
    first, *others = _parse(urls)
    if any(url["scheme"].lower() not in ("", "redis", "rediss") for url in (first, *others)):
        raise _bad_url(f"start it with {TRANSPORT_NAME}+redis:// or {TRANSPORT_NAME}+rediss://")
    for part in ("login", "database", "query"):
        if any(url[part] not in ("", first[part]) for url in others):
            raise _bad_url(f"only the first of several URLs can set the {part}")
    known = _TIMEOUTS + _TLS_OPTIONS
    if any(name not in known for name in _query(first["query"][1:])):
        raise _bad_url(f"its query can set only {', '.join(known)}")


def timeout_options(url: str) -> dict[str, float]:
    """Returns the timeouts in the query of a node's URL, in seconds."""
    query = _query(urlsplit(url).query)
    if query.get("socket_timeout") == "0":  # the default applies
        del query["socket_timeout"]
    return {name: _seconds(name, query[name]) for name in _TIMEOUTS if name in query}


def tls_options(url: str) -> dict[str, Any]:
    """Returns the options for TLS in the query of a node's URL."""
    try:
        return dict(parse_url(url).get("ssl", {}))
    except KeyError:
        raise _bad_url("ssl_cert_reqs must be required, optional or none") from None


def host_options(urls: Iterable[str]) -> dict[str, str]:
    """Returns the option that names the hosts of all these URLs, if there is one."""
    hosts = [urlsplit(url).netloc.rpartition("@")[2] for url in urls if url]
    return {"host": ",".join(hosts)} if any(hosts) else {}


def with_password(url: str, password: str = "") -> str:
    """Returns a node's URL with another password, or without one."""
    authority = urlsplit(url).netloc
    login, _, host = authority.rpartition("@")
    login = login.partition(":")[0] + (f":{password}" if password else "")
    return url.replace(f"//{authority}", f"//{login}@{host}" if login else f"//{host}", 1)


def selecting_url(nodes: list[str]) -> str:
    """Returns a setting that selects Quorate's transport and these nodes, and suits `urllib`."""
    first, *others = _parse(nodes)
    database = first["database"] or "/0"  # without a path, the next URL would be part of the port
    start = f"{first['scheme']}://{first['login'] and first['login'] + '@'}{first['hosts']}"
    rest = "".join(f";{url['scheme']}://{url['hosts']}{database}" for url in others)
    return f"{TRANSPORT_NAME}+{start}{database}{first['query']}{rest}"


def _parse(urls: Iterable[str]) -> list[dict[str, str]]:
    parsed = []
    for url in filter(None, map(str.strip, ";".join(urls).split(";"))):
        if (found := _URL.fullmatch(url)) is None:
            raise _bad_url(
                f"write {TRANSPORT_NAME}+redis://USER:PASSWORD@HOST:PORT/NUMBER;redis://HOST:PORT, "
                "and percent-encode the password"
            )
        parsed.append(found.groupdict(""))
    return parsed


def _query(text: str) -> dict[str, str]:
    return dict(parse_qsl(text, keep_blank_values=True))


def _seconds(name: str, text: str) -> float:
    try:
        seconds = float(text)
    except ValueError:
        seconds = math.nan
    if not 0 < seconds < math.inf:
        raise _bad_url(f"{name} must be a number of seconds above 0")
    return seconds


def _bad_url(advice: str) -> ValueError:
    return ValueError(f"bad URL for Quorate: {advice}")


def hide_passwords(text: str, mask: str = "**") -> str:
    """Replaces the password of each URL in a text, however malformed the URLs are."""
    return _PASSWORDS.sub(lambda found: (found[1] or found[2]) + mask, text)


def _filter_settings(settings: Mapping[Any, Any]) -> dict[Any, Any]:
    """Hides the password of every Redis URL in the settings, and leaves the rest to Celery.

    Celery looks for URLs only in settings with certain names, and cannot parse all of ours.
    """
    return {name: _filter_setting(name, value) for name, value in settings.items()}


def _filter_setting(name: Any, value: Any) -> Any:
    if _has_redis_url(value) and not celery_reports.HIDDEN_SETTINGS.search(str(name)):
        if isinstance(value, str):
            return hide_passwords(value, "********")
        if isinstance(value, list | tuple):
            return [_filter_setting(name, each) for each in value]
    return _celery_filter({name: value})[name]  # for a dict, it calls `_filter_settings`


def _has_redis_url(value: Any) -> bool:
    if isinstance(value, Mapping):
        value = list(value.values())
    if isinstance(value, list | tuple):
        return any(map(_has_redis_url, value))
    return isinstance(value, str) and bool(_REDIS_SCHEME.search(value))


def _filter_backend(url: Any, mask: str = "**") -> Any:
    return hide_passwords(url, mask) if _has_redis_url(url) else maybe_sanitize_url(url, mask)


_celery_filter = celery_reports.filter_hidden_settings
celery_reports.filter_hidden_settings = _filter_settings
if hasattr(celery_reports, "maybe_sanitize_url"):  # Celery 5.6, in the header of `celery report`
    celery_reports.maybe_sanitize_url = _filter_backend
