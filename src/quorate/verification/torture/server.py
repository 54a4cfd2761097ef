"""The entry point of a torture node: `quorate serve` with a `FaultyDisk` and proxied peer links.

    python -m quorate.verification.torture.server PROXIES serve ...

PROXIES is the path of a saved `ProxyTable`.
"""

import sys
from pathlib import Path
from typing import NoReturn

from quorate.cli.main import main
from quorate.runtime.files.disk import DirectoryDisk
from quorate.server.config import ServerEnvironment
from quorate.testing.proxies import ProxyTable
from quorate.verification.torture.faulty_disk import DiskControl, FaultyDisk

PROGRAM = (sys.executable, "-P", "-m", "quorate.verification.torture.server")
"""The command that runs in place of `quorate`. The PROXIES path is appended to it."""


def _open_disk(path: str, *, create: bool) -> FaultyDisk:
    return FaultyDisk(DirectoryDisk(path, create=create), DiskControl(Path(path).absolute()))


def run() -> NoReturn:
    table = ProxyTable.load(Path(sys.argv.pop(1)))
    main(ServerEnvironment(open_disk=_open_disk, connect_address=table.proxy_address))


if __name__ == "__main__":
    run()
