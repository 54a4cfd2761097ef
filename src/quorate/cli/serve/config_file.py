"""The configuration file of `quorate serve`: TOML, with the names of the options as keys.

Options that concern a single start, such as `--initialize`, are not allowed in it.
"""

import os
import tomllib
from pathlib import Path

import click
import msgspec

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.runtime.files.text_files import TextError, read_text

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
    keep_level: bool | None = None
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
        return msgspec.convert(tomllib.loads(read_text(path)), ConfigFile)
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
    except TextError as error:
        raise CommandFailure(
            f"cannot read the configuration file {path}: {error}", ExitStatus.USAGE
        ) from error
    except (ValueError, RecursionError) as error:  # tomllib passes on errors of Python's parsers
        raise CommandFailure(
            f"the configuration file {path} is not TOML: {error}. Write each setting like "
            '`maxmemory = "200mb"`, with plain quotes and spaces',
            ExitStatus.USAGE,
        ) from error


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
