"""Reads this process's memory usage, memory limits and CPU time from the operating system."""

import os
import re
import resource
import struct
import sys
import time
from collections.abc import Iterator
from pathlib import Path, PurePosixPath
from typing import NamedTuple

from quorate.protocol.status import Platform

_STATM = Path("/proc/self/statm")
_STATUS = Path("/proc/self/status")
_ROOT = Path("/")
_MOST_FOR_SYSTEM_BYTES = 1024 * 1024 * 1024
_LIBRARIES_BYTES = 32 * 1024 * 1024
"""The address space taken up by code, which is not available for data."""
_find_limit = re.compile(r"^(?:hierarchical_memory_limit )?([0-9]+)$", re.MULTILINE).search

_USAGE_KINDS = {"": "RUSAGE_SELF", "_children": "RUSAGE_CHILDREN", "_main_thread": "RUSAGE_THREAD"}


# --------------------------------------------------------------------- memory


class Memory(NamedTuple):
    """How much memory a process may use."""

    size: int
    """The limit in bytes; 0 if it is unknown."""
    source: str
    """What sets that limit, for the log."""


UNKNOWN_MEMORY = Memory(0, "")


def resident_bytes() -> int:
    """Returns the resident memory of this process; on macOS, its peak."""
    try:
        return int(_STATM.read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")
    except OSError:
        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss


def peak_resident_bytes() -> int:
    """Returns this process's peak resident memory.

    `getrusage` is not used on Linux, because its figure includes the parent process.
    """
    _, found, rest = _read(_STATUS).partition("VmHWM:")
    return int(rest.split()[0]) * 1024 if found else resident_bytes()


def find_memory(*, nodes_on_machine: int = 1, nodes_in_cgroup: int = 1) -> Memory:
    """Returns the lowest limit on a node's memory. Nodes that share a limit get equal parts."""
    cgroup = cgroup_limit()
    share = None if cgroup is None else cgroup // nodes_in_cgroup
    return within_cgroup(find_memory_without_cgroup(nodes_on_machine), share)


def within_cgroup(memory: Memory, limit: int | None) -> Memory:
    """Caps `memory` at a limit returned by `cgroup_limit`."""
    return memory if limit is None else min(memory, Memory(limit, "the limit of its cgroup"))


def find_memory_without_cgroup(nodes_on_machine: int) -> Memory:
    """Returns the lowest limit that the machine and `ulimit` set."""
    machine = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    machine -= min(machine // 4, _MOST_FOR_SYSTEM_BYTES)
    found = [Memory(machine // nodes_on_machine, "its share of the machine")]
    for kind, unusable, source in (
        (resource.RLIMIT_DATA, 0, "`ulimit -d`"),
        (resource.RLIMIT_AS, _LIBRARIES_BYTES, "`ulimit -v`"),
    ):
        soft, _ = resource.getrlimit(kind)
        if soft != resource.RLIM_INFINITY:
            found.append(Memory(soft - unusable, source))
    return min(found)


def cgroup_limit(root: Path = _ROOT) -> int | None:
    """Returns the lowest memory limit of this process's cgroups and their ancestors, or None.

    `root` is the directory that contains `proc` and `sys`.
    """
    found = (_find_limit(_read(path)) for path in _limit_files(root))
    return min((int(each[1]) for each in found if each), default=None)


def _limit_files(root: Path) -> Iterator[Path]:
    groups: dict[str, PurePosixPath] = {}  # by controller, which is empty for cgroup v2
    for line in _read(root / "proc/self/cgroup").splitlines():
        controllers, _, path = line.partition(":")[2].partition(":")
        groups.update(dict.fromkeys(controllers.split(","), PurePosixPath(path)))
    for line in _read(root / "proc/self/mountinfo").splitlines():
        mount, _, system = line.partition(" - ")
        match system.split():
            case ["cgroup2", *_] if "" in groups:
                # Above `memory.high` the kernel throttles a process so hard that it is useless.
                group, names = groups[""], ["memory.max", "memory.high"]
            case ["cgroup", *_, options] if "memory" in options.split(",") and "memory" in groups:
                # `memory.stat` has the limit of ancestors that are not mounted, as on Amazon ECS.
                group, names = groups["memory"], ["memory.limit_in_bytes", "memory.stat"]
            case _:
                continue
        # A container may have only its own part of the hierarchy mounted.
        top, mount_point = mount.split()[3:5]
        below = group.relative_to(top) if group.is_relative_to(top) else PurePosixPath()
        for directory in (below, *below.parents):
            yield from (root / mount_point.lstrip("/") / directory / name for name in names)


def _read(path: Path) -> str:
    """Returns a file's text; empty if the file cannot be read."""
    try:
        return path.read_text(errors="surrogateescape")
    except OSError:
        return ""


# --------------------------------------------------------------------- for `INFO`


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
    """Returns CPU times in seconds, keyed by the suffix of their `INFO` field.

    Call this on the event loop's thread. Only Linux reports per-thread times.
    """
    times: dict[str, float] = {}
    for suffix, kind in _USAGE_KINDS.items():
        if hasattr(resource, kind):
            usage = resource.getrusage(getattr(resource, kind))
            times |= {f"sys{suffix}": usage.ru_stime, f"user{suffix}": usage.ru_utime}
    return times


def _one_line(path: str) -> str:
    return "".join(each if each.isprintable() else "?" for each in path)
