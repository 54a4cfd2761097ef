"""Starts a server again in the same process, so that healing needs no supervisor and no login."""

import gc
import logging
import signal
import sys
from collections.abc import Callable

import msgspec

from quorate.cli.healing.old_files import is_unfinished, set_aside
from quorate.server.config import ServerConfig
from quorate.server.errors import HealingOrderedError
from quorate.server.process.environment import ServerEnvironment

log = logging.getLogger("quorate")


def run_healable(
    run: Callable[[ServerConfig, ServerEnvironment], None],
    config: ServerConfig,
    environment: ServerEnvironment,
) -> None:
    """Calls `run`, and again without the old data after each order to heal the node."""
    if is_unfinished(config.data_dir):
        _set_aside(config, environment)
    while True:
        try:
            run(config, environment)
        except HealingOrderedError as order:
            servers = order.servers
        else:
            return
        # The server's handler is gone, and process 1 of a container has no default one.
        signal.signal(signal.SIGTERM, lambda _number, _frame: sys.exit())
        _set_aside(config, environment)
        gc.unfreeze()  # the memory may not hold the data twice
        gc.collect()
        settings = msgspec.structs.replace(config.settings, resets_admin=False)
        config = msgspec.structs.replace(config, join=servers, settings=settings)


def _set_aside(config: ServerConfig, environment: ServerEnvironment) -> None:
    with environment.open_disk(config.data_dir, create=False) as disk:
        kept = set_aside(disk, segment_size=config.segment_size)
    log.warning("node %d begins again without data; its old files are in %s", config.node, kept)
