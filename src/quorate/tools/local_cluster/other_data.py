"""Data that a user may expect `quorate up` to serve, but that no node can start on.

An empty cluster in such a directory would look as if the data were lost.
"""

import shlex
from pathlib import Path

from quorate.archive.names import LABEL
from quorate.tools.local_cluster.cluster_file import LocalClusterError

_RESTORE = "make a data directory of it with `quorate restore {}`, and give that as --dir"
_IMPORT = "start a cluster with another --dir, then run `quorate import {}`"
_PUT_BACK = "put its identity.json back, or choose another --dir for a new cluster"
_SIGNS = (
    ((LABEL, f"*/{LABEL}"), "an archive", _RESTORE),
    (("[0-9]*.wal", "[0-9]*.snapshot", "node-*/data/*.wal"), "a part of a node's data", _PUT_BACK),
    (("*.rdb", "*.aof", "*.aof.manifest", "appendonlydir"), "the data of a Redis", _IMPORT),
)


def refuse_other_data(directory: Path) -> None:
    """Raises `LocalClusterError` if a directory for a new cluster holds such data."""
    for patterns, kind, advice in _SIGNS:
        for found in (path for pattern in patterns for path in directory.glob(pattern)):
            advised = advice.format(shlex.quote(str(directory)))
            raise LocalClusterError(f"{directory} holds {kind} ({found.name}): {advised}")
