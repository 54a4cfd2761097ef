"""Sets up a server process: signals, open files, memory, and background tasks.

SIGPIPE and SIGXFSZ are not handled: Python ignores them, so that the call at fault fails instead.
"""

import asyncio
import contextlib
import ctypes
import gc
import logging
import resource
import signal
import threading
from collections.abc import Callable, Coroutine, Iterator
from functools import partial

import msgspec

from quorate.node.cluster.peer_admission import MAX_NON_MEMBER_PEERS, MAX_PENDING_HANDSHAKES
from quorate.node.settings import NodeSettings
from quorate.raft.configuration import MAX_MEMBERS
from quorate.server.process.memory import resident_bytes

_STOPPING = ("SIGTERM", "SIGINT", "SIGQUIT", "SIGXCPU", "SIGPWR")
"""SIGXCPU reports the limit on processor time (`ulimit -t`), SIGPWR a power failure."""
_IGNORED = ("SIGHUP", "SIGUSR1", "SIGUSR2", "SIGALRM", "SIGVTALRM", "SIGPROF", "SIGIO")
"""Sent by log rotation, `systemctl reload`, closed terminals and timers. By default they kill."""

FILES_PER_PEER = 3
"""One connection in each direction, and a second attempt at another address."""
OWN_FILES = 32
"""The log and its next segments, snapshots, listening sockets, the event loop."""
OTHER_FILES = (
    FILES_PER_PEER * (MAX_MEMBERS + MAX_NON_MEMBER_PEERS) + MAX_PENDING_HANDSHAKES + OWN_FILES
)
"""Open files besides those of clients, in the largest cluster."""
MAX_TLS_HANDSHAKES = 1024
"""Connections to one port that have not finished their TLS handshake."""
MAX_HTTP_CONNECTIONS = 64
"""Open connections to the HTTP port. The same number again may be in their TLS handshake."""
FILES_PER_HTTP_CONNECTION = 3
"""Its own socket, the socket of a pending handshake, and one to a node that is being added."""

# Options of glibc's `mallopt`.
_M_TRIM_THRESHOLD = -1  # how much free memory at the end of the heap is kept
_M_MMAP_THRESHOLD = -3  # only larger blocks are returned to the kernel at once
_M_ARENA_MAX = -8

_THREAD_STACK_BYTES = 1024 * 1024
_LEAST_BYTES_FOR_REUSE = 2 * 1024 * 1024 * 1024

_AGED_AFTER_BYTES = 4 * 1024 * 1024
_AGING_PERIOD_S = 0.2

log = logging.getLogger("quorate")


def handle_signals(
    stop: Callable[[], None],
    report: Callable[[str], None],
    reload: Callable[[], None] | None = None,
) -> None:
    """Handles signals on the running event loop.

    Args:
        stop: called at a signal that asks the process to end.
        report: called with a line about a signal that is ignored.
        reload: called at SIGHUP, if there are files to read again.
    """
    loop = asyncio.get_running_loop()
    for number in signal.Signals:  # those that the system has: macOS lacks SIGPWR
        if number.name in _STOPPING:
            loop.add_signal_handler(number, stop)
        elif number is signal.SIGHUP and reload is not None:
            loop.add_signal_handler(number, reload)
        elif number.name in _IGNORED:
            loop.add_signal_handler(number, partial(_ignore, number, report))
    # In the background of a terminal with `stty tostop`, a line of output would stop the process.
    signal.signal(signal.SIGTTOU, signal.SIG_IGN)


def _ignore(number: signal.Signals, report: Callable[[str], None]) -> None:
    report(
        f"{number.name}: going on as before. Options are read at a start only; SIGTERM ends this"
    )


def handshake_limit() -> int:
    """Returns how many TLS handshakes may be pending on a port: an eighth of the files at most."""
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return (
        MAX_TLS_HANDSHAKES if soft == resource.RLIM_INFINITY else min(MAX_TLS_HANDSHAKES, soft // 8)
    )


def http_connection_limit() -> int:
    """Returns how many connections the HTTP port may have: a sixteenth of the files at most."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    is_unlimited = hard == resource.RLIM_INFINITY
    return MAX_HTTP_CONNECTIONS if is_unlimited else min(MAX_HTTP_CONNECTIONS, hard // 16)


def fit_open_files(
    settings: NodeSettings, *, tls_ports: int = 0, has_http: bool = False
) -> NodeSettings:
    """Raises this process's limit on open files, or else lowers the limit on clients.

    Otherwise clients could take the last file descriptor, which the log needs for its next segment
    or a peer for its connection. If very few files may be open, half of them are for clients: the
    rest is enough for the peers of a small cluster.
    """
    limits = settings.limits
    http_files = FILES_PER_HTTP_CONNECTION * http_connection_limit() if has_http else 0
    wanted = limits.max_connections + OTHER_FILES + http_files + tls_ports * MAX_TLS_HANDSHAKES
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == resource.RLIM_INFINITY or soft >= wanted:
        return settings
    allowed = wanted if hard == resource.RLIM_INFINITY else min(wanted, hard)
    resource.setrlimit(resource.RLIMIT_NOFILE, (allowed, hard))
    free = allowed - http_files - tls_ports * handshake_limit()
    connections = max(free - OTHER_FILES, free // 2)
    if connections >= limits.max_connections:
        return settings
    log.warning(
        "at most %d clients may connect, not %d: this process may open only %d files. Raise "
        "that limit (`ulimit -Hn`, LimitNOFILE= in a unit file)",
        connections,
        limits.max_connections,
        allowed,
    )
    limits = msgspec.structs.replace(limits, max_connections=connections)
    return msgspec.structs.replace(settings, limits=limits)


@contextlib.contextmanager
def limited_garbage_collection() -> Iterator[None]:
    """Makes the cyclic garbage collector run rarely, and skip all objects that exist now.

    Commands create no reference cycles, so the collector would only cause pauses.
    """
    gc.unfreeze()  # frees the old data of a healed node: two copies may not fit into memory
    gc.collect()
    gc.freeze()
    gc.set_threshold(50_000, 20, 10_000)
    with running_tasks(_age_new_data()):
        yield


async def _age_new_data() -> None:
    """Moves new objects to the oldest generation whenever memory has grown a little.

    The collector's own thresholds count containers, not their contents. A few thousand containers
    can hold millions of members, and scanning them all at once took 60 ms.
    """
    before = resident_bytes()
    while True:
        await asyncio.sleep(_AGING_PERIOD_S)
        present = resident_bytes()
        if present >= before + _AGED_AFTER_BYTES:
            gc.collect(1)
            before = present
        before = min(before, present)


def make_threads_small() -> None:
    """Makes new threads reserve little memory, because `ulimit` counts unused reservations too.

    By default each has a stack of 8 MiB, and 64 MiB of address space for its own heap.
    """
    threading.stack_size(_THREAD_STACK_BYTES)
    _set_allocator(_M_ARENA_MAX, 1)


def reuse_memory_of_large_values(memory_bytes: int) -> None:
    """Makes the C library keep the memory of freed large values, unless memory is scarce.

    Returned to the kernel, it would come back as thousands of new pages: that takes five times as
    long as copying a value, and blocks the event loop. The price is that neither small objects nor
    still larger ones can use the holes in the heap.

    Args:
        memory_bytes: what the process may use; 0 if that is not known.
    """
    is_scarce = 0 < memory_bytes < _LEAST_BYTES_FOR_REUSE
    _set_allocator(_M_TRIM_THRESHOLD, memory_bytes // 64 if is_scarce else 256 * 1024 * 1024)
    _set_allocator(_M_MMAP_THRESHOLD, memory_bytes // 512 if is_scarce else 1024 * 1024 * 1024)


def _set_allocator(option: int, value: int) -> None:
    change = getattr(ctypes.CDLL(None), "mallopt", None)
    if change is not None:  # only glibc has it
        change(option, value)


@contextlib.contextmanager
def running_tasks(*coroutines: Coroutine[None, None, None]) -> Iterator[None]:
    """Runs coroutines as tasks, and cancels them when the context is left."""
    tasks = [asyncio.create_task(coroutine) for coroutine in coroutines]
    for task in tasks:
        task.add_done_callback(report_failure)
    try:
        yield
    finally:
        for task in tasks:
            task.cancel()


def report_failure(task: asyncio.Task[None]) -> None:
    """A done callback that passes a task's error to the event loop, without awaiting the task."""
    if not task.cancelled():
        task.result()
