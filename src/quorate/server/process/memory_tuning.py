"""Sets up the garbage collector and the C library's allocator for a server."""

import asyncio
import contextlib
import ctypes
import gc
import mmap
import sys
import threading
import time
from array import array
from collections.abc import Iterator
from itertools import cycle

from quorate.runtime.background import running_tasks
from quorate.runtime.process import peak_resident_bytes, resident_bytes

_C_LIBRARY = ctypes.CDLL(None)

# Options of glibc's `mallopt`.
_M_TRIM_THRESHOLD = -1  # how much free memory at the end of the heap is kept
_M_MMAP_THRESHOLD = -3  # only larger blocks are returned to the kernel at once
_M_ARENA_MAX = -8
_NEVER_TRIM = -1

_THREAD_STACK_BYTES = 1024 * 1024
_LEAST_BYTES_FOR_REUSE = 2 * 1024 * 1024 * 1024

_TRIMMED_AT_ONCE_BYTES = 256 * 1024 * 1024
"""In a larger process, `malloc_trim` would block for too long: 200 ms per gigabyte."""
_GAP_BYTES = (1024 * 1024, 128 * 1024, 16 * 1024)

_AGING_PERIOD_S = 0.2
_COLLECTED_GENERATIONS = (1, 1, 1, 1, 2)
_QUICK_COLLECTION_NS = 2_000_000


@contextlib.contextmanager
def limited_garbage_collection() -> Iterator[None]:
    """Makes the cyclic garbage collector skip the data, and all objects that exist now.

    Commands create no reference cycles, so scanning the data would only cause pauses.
    """
    gc.unfreeze()  # frees the old data of a healed node: two copies may not fit into memory
    gc.collect()
    gc.freeze()
    gc.set_threshold(50_000, 20, 10_000)
    with running_tasks(_age_new_data()):
        yield


async def _age_new_data() -> None:
    """Collects often, and exempts all survivors as soon as scanning them takes noticeable time.

    The collector's own thresholds cannot bound its pauses. They count containers, not members, and
    subtract the freed ones, so data that replaces other data piles up in the youngest generation.

    Exempt objects are still freed by reference counting. Only their cycles are never collected,
    which is why nothing is exempted while collections are quick.
    """
    for generation in cycle(_COLLECTED_GENERATIONS):
        await asyncio.sleep(_AGING_PERIOD_S)
        began_ns = time.thread_time_ns()
        gc.collect(generation)
        if time.thread_time_ns() - began_ns > _QUICK_COLLECTION_NS:
            gc.freeze()


def make_threads_small() -> None:
    """Makes new threads reserve little memory, because `ulimit` counts unused reservations too.

    By default each has a stack of 8 MiB, and 64 MiB of address space for its own heap.
    """
    threading.stack_size(_THREAD_STACK_BYTES)
    _set_allocator(_M_ARENA_MAX, 1)


def reuse_memory_of_large_values(memory_bytes: int) -> None:
    """Makes the C library keep the memory of freed large values, unless memory is scarce.

    Memory returned to the kernel has to be obtained again as thousands of new pages. That takes
    five times as long as copying the value, and blocks the event loop. The drawback is that neither
    small objects nor even larger values can use the resulting holes in the heap.

    The free end of a large heap is kept too, because a single `free` could otherwise release
    gigabytes in one pause. `return_free_pages` releases it gradually.

    Args:
        memory_bytes: the process's memory limit; 0 if unknown.
    """
    is_scarce = 0 < memory_bytes < _LEAST_BYTES_FOR_REUSE
    _set_allocator(_M_TRIM_THRESHOLD, memory_bytes // 64 if is_scarce else _NEVER_TRIM)
    _set_allocator(_M_MMAP_THRESHOLD, memory_bytes // 512 if is_scarce else 1024 * 1024 * 1024)


def return_free_pages() -> Iterator[None]:
    """Gradually releases free pages inside the heap, which glibc never does by itself."""
    if not hasattr(_C_LIBRARY, "malloc_trim"):
        return
    if resident_bytes() > _TRIMMED_AT_ONCE_BYTES:
        yield from _return_gaps()
    if resident_bytes() <= _TRIMMED_AT_ONCE_BYTES:
        _C_LIBRARY.malloc_trim(ctypes.c_size_t(0))


def _return_gaps() -> Iterator[None]:
    """Allocates the heap's holes, releases their pages to the kernel, and frees them again."""
    number, page = ctypes.c_size_t, mmap.PAGESIZE
    allocate = ctypes.CFUNCTYPE(number, number)(("malloc", _C_LIBRARY))
    heap_end = ctypes.CFUNCTYPE(number, number)(("sbrk", _C_LIBRARY))(0)
    blocks, left = array("Q"), 2 * peak_resident_bytes()  # a bound for other allocators
    try:
        for size in _GAP_BYTES:
            while left > 0 and (block := allocate(size)):
                blocks.append(block)
                left -= size
                if block + size > heap_end:  # no gap of this size is left
                    break
                start, end = block + -block % page, block + size - (block + size) % page
                if start < end:
                    _C_LIBRARY.madvise(number(start), number(end - start), mmap.MADV_DONTNEED)
                yield
        while blocks:
            _C_LIBRARY.free(number(blocks.pop()))
            yield
    finally:
        for block in blocks:
            _C_LIBRARY.free(number(block))


def exempt_from_collection() -> None:
    """Collects new garbage, and makes the collector skip all other objects that exist now."""
    gc.collect(1)
    gc.freeze()


def drop_spare_objects() -> None:
    """Empties CPython's caches of small objects, which are scattered across its memory.

    Only a full collection frees spare tuples and floats. That is fast once all objects are frozen.
    """
    sys._clear_internal_caches()  # noqa: SLF001 - documented; frees up to 4,096 attribute names
    exempt_from_collection()
    gc.collect()


def _set_allocator(option: int, value: int) -> None:
    change = getattr(_C_LIBRARY, "mallopt", None)
    if change is not None:  # only glibc has it
        change(option, value)
