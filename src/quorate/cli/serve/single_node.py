"""`quorate serve --single`, or without any option: a cluster of one node, for a trial.

Any other option or variable needs `--single` beside it. Defaults that completed a command line by
themselves could make an empty cluster of a node that was meant to join others.
"""

import contextlib
import logging
import os
import secrets
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import click

from quorate.cli.common.node_options import ConfigError, read_address
from quorate.cli.common.parameters import variables_of
from quorate.cli.serve.options import ADMIN_PASSWORD_VARIABLE
from quorate.protocol.addresses import DEFAULT_HOST, DEFAULT_SERVERS
from quorate.runtime.files.directories import make_ignored_directory
from quorate.runtime.net.local_ports import is_free
from quorate.server.config import ServerConfig
from quorate.storage.errors import StorageError
from quorate.storage.identity import FILE_NAME as IDENTITY_NAME
from quorate.storage.identity import decode_identity

DIRECTORY = "quorate-node"
_PEER_ADDRESS = f"{DEFAULT_HOST}:8001"
_HTTP_PORT = 9001

log = logging.getLogger("quorate")


def has_variables(command: click.Command) -> bool:
    """Whether one of the command's variables is set, even to nothing."""
    names = [name for option in command.params for name in variables_of(option)]
    return any(name in os.environ for name in (*names, ADMIN_PASSWORD_VARIABLE))


def with_single_defaults(given: Mapping[str, Any]) -> dict[str, Any]:
    """Completes the options of `quorate serve --single`.

    Raises:
        ConfigError: they, or the data directory, are those of a larger cluster.
    """
    if given["members"] or given["join"] or given["rejoin"]:
        raise ConfigError(
            "--single is a cluster of one node: remove it, or --member, --join and --rejoin"
        )
    node = given["id"] or 1
    data_dir = DIRECTORY if given["data_dir"] is None else given["data_dir"]
    client = read_address(given["client"] or DEFAULT_SERVERS[0], "--client")
    peer = read_address(given["peer"] or _PEER_ADDRESS, "--peer")
    options = {**given, "id": node, "data_dir": data_dir, "members": [f"{node}={peer},{client}"]}
    identity = Path(data_dir, IDENTITY_NAME)
    if os.path.lexists(identity):
        _check_began_alone(identity)
    elif given["initialize"] is None:
        options["initialize"] = f"local-{secrets.token_hex(4)}"
    if not given["listen_http"] and is_free(_HTTP_PORT):
        options["listen_http"] = [f"{DEFAULT_HOST}:{_HTTP_PORT}"]
    return options


def _check_began_alone(path: Path) -> None:
    with contextlib.suppress(OSError, StorageError):  # the start reports these, with advice
        identity = decode_identity(path.read_bytes(), str(path))
        if len(identity.members) != 1:
            raise ConfigError(
                f"{path.parent} belongs to node {identity.node} of cluster {identity.cluster_id}, "
                "which has other nodes: give its --id and addresses in place of --single"
            )


def prepare_single_node(config: ServerConfig) -> None:
    """Logs what was chosen, and makes the default directory."""
    log.info(
        "this is a cluster of one node, with no failover (`quorate up` runs three): clients "
        "connect to %s, and the data is in %s",
        config.client_address,
        Path(config.data_dir).absolute(),
    )
    if config.data_dir == DIRECTORY:
        make_ignored_directory(Path(DIRECTORY))
