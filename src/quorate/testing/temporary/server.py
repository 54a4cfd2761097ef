"""The program of each node of a `TemporaryCluster`: `quorate serve` behind proxies.

    python -m quorate.testing.temporary.server PROXIES serve ...

PROXIES is the file of a `ProxyTable`.
"""

import fcntl
import os
import signal
import sys
from pathlib import Path

from quorate.cli.main import main
from quorate.server.config import ServerEnvironment
from quorate.testing.proxies import ProxyTable


def _resume_when_stdin_closes() -> None:
    """Has the kernel send SIGCONT when the parent ends, so that a paused node stops too."""
    fcntl.fcntl(0, fcntl.F_SETOWN, os.getpid())
    fcntl.fcntl(0, fcntl.F_SETSIG, signal.SIGCONT)
    fcntl.fcntl(0, fcntl.F_SETFL, fcntl.fcntl(0, fcntl.F_GETFL) | os.O_ASYNC)


if __name__ == "__main__":
    if sys.platform == "linux":  # other systems have no F_SETSIG
        _resume_when_stdin_closes()
    table = ProxyTable.load(Path(sys.argv.pop(1)))
    main(ServerEnvironment(connect_address=table.proxy_address))
