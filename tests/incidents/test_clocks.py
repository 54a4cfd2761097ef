"""14. valkey-io/valkey#2651, etcd-io/etcd#6700 and #12291: a clock that jumps.

Keys and leases expired by the wall clock. An operator or an NTP server set it ahead, and all of
them expired at once: "the system clock jumps forwards a year, the key expires", and with it the
locks.

Here servers read the wall clock only for the lines of their logs, to tell their process from
others, and for the Unix time after an outage, on which a majority has to agree. Sessions expire by
cluster time, which is in the entries of the log and grows with the leader's monotonic clock. A
leader whose monotonic clock jumps was suspended: it steps down before it stamps an entry.
"""

import ast
import re
from pathlib import Path

import pytest
from tests.simulated_clusters.cluster import MS, SECOND, started

import quorate

pytestmark = pytest.mark.long

SOURCE = Path(quorate.__file__).parent
YEAR_US = 365 * 24 * 3_600 * SECOND
OTHER_CLOCKS = {
    *("monotonic", "monotonic_ns", "perf_counter", "perf_counter_ns"),
    *("process_time", "thread_time_ns", "get_clock_info"),
}


def jump(*, is_leader):
    """Lets the monotonic clock of a server jump a year ahead, while a session is used."""
    cluster = started()
    servers = list(cluster.servers.values())
    session = cluster.call(servers[0], "QUORATE.SESSION")
    for number in range(1, 10):
        call = ("ONCE", session, number, number - 1, "APPEND", "k", "x")
        assert cluster.call(servers[0], *call) == number
        server = cluster.leader if is_leader else cluster.followers[0]
        server.jump_ahead(YEAR_US)
        for other in servers:
            assert cluster.call(other, *call) == number, "its session has expired"
        cluster.run(100 * MS)
    cluster.run(3 * SECOND)
    cluster.wait_for_agreement()


@pytest.mark.parametrize("is_leader", [True, False])
def test_monotonic_clock_jump_expires_nothing(is_leader):
    jump(is_leader=is_leader)


def clocks_read():
    """Yields each module of the product, with what it uses of the modules that know the time."""
    for path in SOURCE.rglob("*.py"):
        name = str(path.relative_to(SOURCE))
        text = path.read_text()
        if not re.search(r"\btime\.\w|^\s*(from|import) .*\b(date)?time\b", text, re.MULTILINE):
            continue  # parsing all modules takes seconds
        for node in ast.walk(ast.parse(text)):
            match node:
                case ast.Attribute(value=ast.Name(id="time"), attr=attribute):
                    yield name, attribute
                case ast.ImportFrom(module="time" | "datetime" as module):
                    yield name, f"from {module}"
                case ast.Import(names=names) if any(n.name == "datetime" for n in names):
                    yield name, "datetime"
                case _:
                    pass


def test_no_module_reads_the_wall_clock():
    read = {(name, what) for name, what in clocks_read() if what not in {*OTHER_CLOCKS, "sleep"}}
    assert read == {
        # For the lines of a log, and for the time at which a torture began.
        *{
            ("server/process/output.py", "time"),
            ("server/process/output.py", "from datetime"),
        },
        ("verification/torture/command.py", "from datetime"),
        # For the dates of certificates.
        *{
            (f"runtime/tls/{name}.py", "from datetime")
            for name in ("certificate_authority", "chains")
        },
        ("node/findings/files.py", "from datetime"),
        ("cli/cluster/status.py", "from datetime"),
        # These only format and parse the dates of an archive.
        *{("archive/names.py", "from datetime"), ("cli/backups/point_in_time.py", "from datetime")},
        ("node/findings/level.py", "from datetime"),  # only formats the day of the raise
        ("runtime/stores/s3.py", "from datetime"),
        ("celery/deliveries.py", "from datetime"),  # parses the `eta` of a task
        ("runtime/files/unpacking.py", "mktime"),  # converts the date of a file in a zip file
        # To tell a process from another one of the same boot, on a copy of its directory; and for
        # the date, which only a majority of the clocks can move.
        ("runtime/clock.py", "time_ns"),
        # Dates as values in a user's state, and the clocks that a user's command must not read.
        *{
            (f"classes/{name}.py", "from datetime")
            for name in ("context", "values/kinds", "values/codec", "values/libraries")
        },
        ("replica/simple_machine.py", "from datetime"),
        *{
            ("testing/classes/local_inputs.py", name)
            for name in ("asctime", "ctime", "datetime", "gmtime", "localtime", "strftime")
        },
        # Leases count on CLOCK_BOOTTIME, which is monotonic.
        ("client/clerk/locks/keepers.py", "clock_gettime_ns"),
        # The same clock shows how long the machine was suspended.
        *{("runtime/clock.py", name) for name in ("clock_gettime_ns", "CLOCK_MONOTONIC")},
        *{("cli/coordination/guard.py", name) for name in ("clock_gettime", "CLOCK_BOOTTIME")},
    }
