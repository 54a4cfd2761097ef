"""Reads the URLs of the broker and the result backend, and keeps their passwords out of reports."""

# Celery passes any setting.
# ruff: noqa: ANN401

from collections.abc import Iterable
from typing import Any
from urllib.parse import urlsplit

from celery.app import utils as celery_reports
from kombu.utils.url import maybe_sanitize_url

_BACKEND_PREFIX = "quorate.celery:Backend+"


def host_options(urls: Iterable[str]) -> dict[str, str]:
    """Returns the option that names the hosts of all these URLs, if there is one."""
    hosts = [urlsplit(url).netloc.rpartition("@")[2] for url in urls if url]
    return {"host": ",".join(hosts)} if any(hosts) else {}


def with_password(url: str, password: str = "") -> str:
    """Returns the URL with another password, or without one."""
    authority = urlsplit(url).netloc
    login, _, host = authority.rpartition("@")
    login = login.partition(":")[0] + (f":{password}" if password else "")
    return url.replace(f"//{authority}", f"//{login}@{host}" if login else f"//{host}", 1)


def _sanitize_setting(url: Any, mask: str = "**") -> Any:
    """Like `maybe_sanitize_url`, which misses passwords after a class name or a first URL."""
    if not isinstance(url, str) or not url.startswith(_BACKEND_PREFIX):
        return maybe_sanitize_url(url, mask)
    urls = url.removeprefix(_BACKEND_PREFIX).split(";")
    return _BACKEND_PREFIX + ";".join(maybe_sanitize_url(each, mask) for each in urls)


# `inspect conf` and `report` do not ask the backend. From 5.7 on, Celery finds these passwords.
if hasattr(celery_reports, "maybe_sanitize_url"):
    celery_reports.maybe_sanitize_url = _sanitize_setting
