"""The configuration file of `quorate serve`: TOML, with the names of the options as keys.

Options that concern a single start, such as `--initialize`, are not allowed in it.
"""

import os
import re
import tomllib
import unicodedata
from pathlib import Path

import click
import msgspec

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.runtime.files.kinds import FileKind
from quorate.runtime.files.text_files import TextError, text_lines
from quorate.runtime.files.unpacking import Unpacked, UnpackError, unpacked

_TYPOGRAPHIC = "\u00a0\u2018\u2019\u201c\u201d"
"""A space and quotes that look like plain ones, as in text pasted from a web page."""

_Texts = tuple[str, ...] | str | None
"""A list of strings, or one string with all values, as on the command line."""


class ConfigFile(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The keys of the file, all optional."""

    id: int | None = None
    data_dir: str | None = None
    default_data_dir: str | None = None
    single: bool | None = None
    client: str | None = None
    peer: str | None = None
    listen_client: _Texts = None
    listen_peer: _Texts = None
    listen_http: _Texts = None
    unix_socket: str | None = None
    unix_socket_permissions: str | None = None
    members: _Texts = None
    join: _Texts = None
    rejoin: bool | None = None
    insecure: bool | None = None
    tls_dir: str | None = None
    tls_ca: str | None = None
    tls_cert: str | None = None
    tls_key: str | None = None
    tls_crl: str | None = None
    tls_public_cert: str | None = None
    tls_public_key: str | None = None
    tls_mode: str | None = None
    tls_auth_clients: bool | None = None
    admin_password_file: str | None = None
    election_timeout_ms: int | None = None
    heartbeat_ms: int | None = None
    command_timeout_s: float | None = None
    sentinel_name: str | None = None
    extended_redis_compatibility: bool | None = None
    cluster_enabled: bool | None = None
    shed_with_loading: bool | None = None
    max_connections: int | None = None
    max_key_bytes: int | str | None = None
    max_value_bytes: int | str | None = None
    max_spool_bytes: int | str | None = None
    memory: int | str | None = None
    maxmemory: int | str | None = None
    max_raft_state: int | str | None = None
    archive: str | None = None
    archive_hold: int | str | None = None
    archive_keep_days: int | None = None
    archive_period_s: float | None = None
    log_format: str | None = None
    enable_debug_command: bool | None = None


def load_config_file(path: Path) -> ConfigFile:
    """Reads a configuration file.

    Raises:
        CommandFailure: the file cannot be read (status 1), or is not valid (status 2).
    """
    try:
        with path.open("rb") as file, unpacked(file) as content:
            return msgspec.convert(_parse(content, path), ConfigFile)
    except OSError as error:
        raise CommandFailure(
            f"cannot read the configuration file {path}: {error.strerror}"
        ) from error
    except msgspec.ValidationError as error:
        keys = ", ".join(ConfigFile.__struct_fields__)
        raise CommandFailure(
            f"the configuration file {path} is not valid: {error}. The valid keys are {keys}",
            ExitStatus.USAGE,
        ) from error
    except UnpackError as error:
        raise CommandFailure(
            f"cannot read the configuration file {path}: {error}", ExitStatus.USAGE
        ) from error


def _parse(content: Unpacked, path: Path) -> dict[str, object]:
    text = ""
    try:
        text = "\n".join(text_lines(content.stream))
        return tomllib.loads(text)
    except UnpackError:
        raise
    except (ValueError, RecursionError) as error:  # from Python's own parsers, which tomllib uses
        problem = f"the configuration file {path} is not TOML: "
        if content.kind not in {FileKind.TEXT, FileKind.WIDE_TEXT}:
            problem += f"it is {content.describe()}"
            if content.kind is FileKind.REDIS_CONFIG:
                problem += ". The manual's migration guide lists the equivalents of its settings"
        elif isinstance(error, TextError):
            problem = f"cannot read the configuration file {path}, {error}"
        else:
            problem += f"{error}{_typographic_character(text) or _unquoted_size(text)}"
        raise CommandFailure(problem, ExitStatus.USAGE) from error


def _typographic_character(text: str) -> str:
    """Names the first typographic quote or space, and its line; empty if there is none."""
    for number, line in enumerate(text.splitlines(), start=1):
        for character in line:
            if character in _TYPOGRAPHIC:
                name = unicodedata.name(character).lower()
                return f". Line {number} contains a {name}: replace it with a plain one"
    return ""


def _unquoted_size(text: str) -> str:
    """Corrects the first size that is written as in redis.conf; empty if there is none."""
    found = re.search(r"(?im)^[ \t]*(\w+) *= *([\d.]+ ?[kmgt]i?b?)[ \t]*(#|$)", text)
    return "" if found is None else f'. Write a size in quotes: {found[1]} = "{found[2]}"'


def use_config_file(
    ctx: click.Context,
    _parameter: click.Parameter,
    path: Path | None,
) -> Path | None:
    """Makes the file's values the defaults of the options; a callback for an eager option."""
    if path is not None:
        values = msgspec.to_builtins(load_config_file(path))
        for key in ("members", "join", "listen_client", "listen_peer", "listen_http"):
            if isinstance(values[key], str):
                values[key] = [values[key]]
        ctx.default_map = {
            key: _as_argument(value) if isinstance(value, str) else value
            for key, value in values.items()
            if value is not None
        }
    return path


def _as_argument(text: str) -> str:
    """Keeps a path's UTF-8 bytes if the locale cannot encode it, as for a command-line argument."""
    try:
        os.fsencode(text)
    except UnicodeEncodeError:
        return os.fsdecode(text.encode())
    return text
