"""The entry point of a `TemporaryCluster` node: `quorate serve`, reaching peers through proxies.

    python -m quorate.testing.temporary.server PROXIES serve ...

PROXIES is the path of a saved `ProxyTable`.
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
    """Asks the kernel to send SIGCONT when the parent exits, so that a paused node exits too."""
    fcntl.fcntl(0, fcntl.F_SETOWN, os.getpid())
    fcntl.fcntl(0, fcntl.F_SETSIG, signal.SIGCONT)
    fcntl.fcntl(0, fcntl.F_SETFL, fcntl.fcntl(0, fcntl.F_GETFL) | os.O_ASYNC)


if __name__ == "__main__":
    if sys.platform == "linux":  # other systems have no F_SETSIG
        _resume_when_stdin_closes()
    table = ProxyTable.load(Path(sys.argv.pop(1)))
    main(ServerEnvironment(connect_address=table.proxy_address))
