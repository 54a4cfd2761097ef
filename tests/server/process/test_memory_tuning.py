"""Neither the garbage collector nor the allocator causes a pause that grows with the data."""

import platform
import subprocess
import sys
import textwrap

import pytest

pytestmark = [pytest.mark.processes, pytest.mark.long]

PROGRAM = """
import asyncio, gc, weakref
from quorate.runtime.process import peak_resident_bytes, resident_bytes
from quorate.server.process import memory_tuning

async def until(is_true):
    while not is_true():
        await asyncio.sleep(0.05)

async def main():
    with memory_tuning.limited_garbage_collection():
{}

asyncio.run(main())
"""


def run_tuned(body):
    """The settings affect a whole process, so each test gets its own."""
    program = PROGRAM.format(textwrap.indent(textwrap.dedent(body), 8 * " "))
    subprocess.run([sys.executable, "-c", program], check=True, timeout=60)


def test_collector_stops_scanning_data_even_if_it_only_replaces_other_data():
    """Such data stayed young until the process grew, and was then scanned in one pause."""
    run_tuned("""
        chunks = [None] * 10_000
        for _ in range(2):
            for number in range(len(chunks)):
                chunks[number] = [b"member"] * 1000
            await until(lambda: not any(each is chunks[0] for each in gc.get_objects()))
    """)


def test_cycle_that_has_become_old_is_collected():
    run_tuned("""
        def cycle(): pass
        cycle.itself, reference = cycle, weakref.ref(cycle)
        gc.collect()
        del cycle
        await until(lambda: reference() is None)
    """)


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="tunes glibc's allocator")
def test_free_end_of_the_heap_is_returned_gradually():
    """Freeing the value at the end of the heap returned all free memory below it in one call."""
    run_tuned("""
        memory_tuning.reuse_memory_of_large_values(16 * 2**30)
        values = [b"v" * 10 * 2**20 for _ in range(40)]
        values.reverse()
        values.clear()
        sizes = [peak_resident_bytes()]
        sizes += [resident_bytes() for _ in memory_tuning.return_free_pages()]
        sizes.append(resident_bytes())
        assert sizes[0] - sizes[-1] > 350 * 2**20
        assert max(a - b for a, b in zip(sizes, sizes[1:])) < 50 * 2**20
    """)
