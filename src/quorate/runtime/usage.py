"""What the operating system reports about this process, for `INFO`."""

import os
import resource
import struct
import sys
import time

from quorate.protocol.status import Platform

_USERS = {"": "RUSAGE_SELF", "_children": "RUSAGE_CHILDREN", "_main_thread": "RUSAGE_THREAD"}


def find_platform(config_file: str) -> Platform:
    """Describes the machine and the program; `config_file` is empty if there is none."""
    system = os.uname()
    return Platform(
        os=f"{system.sysname} {system.release} {system.machine}",
        arch_bits=8 * struct.calcsize("P"),
        monotonic_clock=time.get_clock_info("monotonic").implementation,
        multiplexing_api="epoll" if sys.platform == "linux" else "kqueue",
        executable=_one_line(sys.executable),
        config_file=_one_line(config_file),
    )


def processor_times() -> dict[str, float]:
    """Returns seconds of processor time by the end of their name in `INFO`.

    Call it on the event loop. Only Linux reports the times of a single thread.
    """
    times: dict[str, float] = {}
    for suffix, user in _USERS.items():
        if hasattr(resource, user):
            usage = resource.getrusage(getattr(resource, user))
            times |= {f"sys{suffix}": usage.ru_stime, f"user{suffix}": usage.ru_utime}
    return times


def _one_line(path: str) -> str:
    return "".join(each if each.isprintable() else "?" for each in path)
