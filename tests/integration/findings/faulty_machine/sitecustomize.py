"""Makes a node's machine faulty. Python runs this file if its folder is in `PYTHONPATH`.

Files in the folder `FAULTS` turn the faults on, each named after a fault and a process id.
"""

import gc
import os
import threading
import time
from pathlib import Path

from quorate.kv.data.keyspace import Keyspace
from quorate.kv.lua import strings

_FAULTS = Path(os.environ["FAULTS"])


def _cast_like_another_processor(value):
    is_faulty = (_FAULTS / f"arithmetic-{os.getpid()}").exists()
    return float(value) + is_faulty


def _spoil_memory():
    order = _FAULTS / f"memory-{os.getpid()}"
    while not order.exists():
        time.sleep(0.02)
    gc.unfreeze()
    for keyspace in [each for each in gc.get_objects() if type(each) is Keyspace]:
        for bucket in keyspace.databases[0].buckets():
            if b"victim" in bucket:
                bucket[b"victim"] = b"wrong"
    order.unlink()


strings.float = _cast_like_another_processor
threading.Thread(target=_spoil_memory, daemon=True).start()
