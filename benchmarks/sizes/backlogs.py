"""Works off a million jobs with RQ and BullMQ, beside other clients, on three nodes and on Redis.

    python -m benchmarks.sizes.backlogs [--scale 1] [WORD...]
    python -m benchmarks.sizes.backlogs --against COMMIT|DIRECTORY [--rounds 3] [--scale 1]
        [WORD...]
    python -m benchmarks.sizes.backlogs --endless-s 300

It runs the cases that have one of the words in their name, or all, and prints a table in Markdown.
Servers and libraries (`make build/jobs/.installed`) have their default settings. A backlog consists
of copies of one job that the library has added. A time includes the library's start, and ends when
the server answers again. The other clients use a follower.

With `--against`, this checkout takes turns with another version, on new clusters without other
clients, and the CPU time of a node is compared.

With `--endless-s`, a client retries an endless script instead, while another one counts.
"""

import argparse
import contextlib
import itertools
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

import redis
from benchmarks.harness.backlogs.bystanders import BULLMQ, RQ, Caller, bystanders
from benchmarks.harness.jobs.programs import INSTALLED
from benchmarks.harness.long_command_cases import MOVE_DUE_JOBS
from benchmarks.harness.systems.other_systems import Redis
from benchmarks.harness.systems.quorate import Quorate
from benchmarks.harness.systems.system import System
from benchmarks.harness.turns import format_ratio, wait_until_idle
from benchmarks.harness.versions import program_of
from benchmarks.sizes.long_commands import peak_mib, print_row, reset_peak, settle

from quorate.protocol.addresses import parse_address

_HEADINGS = (
    *("case", "jobs", "seconds", "node CPU time, s", "peak MiB", "elections", "result"),
    *("counter", "reader", "lock", "job of BullMQ", "task of Celery"),
)
_COMPARED_HEADINGS = ("case", "jobs", "node CPU time, s", "other version, s", "ratio")
_FILLED_AT_ONCE = 2_000
_SERVING_GAP_S = 0.5


class Case(NamedTuple):
    name: str
    jobs: int
    fill: str  # Lua that adds job `n`
    action: tuple[str, ...] | str  # a program with its action, or a script
    is_done: str  # a condition in Lua; `jobs` is their number


_BULL = "bull:notifications:"
_BULL_JOB = f"call('COPY', '{_BULL}sample', '{_BULL}' .. n) "
_BULL_WAITING = _BULL_JOB + f"call('LPUSH', '{_BULL}wait', n)"
_RQ_JOB = "local id = redis.sha1hex(n):sub(5) call('COPY', 'rq:job:sample', 'rq:job:' .. id) "
_IS_EMPTY = "call('DBSIZE') < 30"
_SIMILAR_JOB = "string.rep('x', 2980) .. (1e6 + n) .. string.rep('x', 13)"
_ARE_MOVED = "call('LLEN', 'queue') == jobs"

CASES = (
    Case(
        "RQ: `empty`",
        1_000_000,
        _RQ_JOB + "call('RPUSH', 'rq:queue:default', id)",
        (*RQ, "empty"),
        _IS_EMPTY,
    ),
    Case(
        "RQ: scheduled jobs fall due",
        1_000_000,
        _RQ_JOB + "call('ZADD', 'rq:scheduled:default', n, id)",
        (*RQ, "due"),
        "call('LLEN', 'rq:queue:default') == jobs + 1",
    ),
    Case("BullMQ: `drain`", 1_000_000, _BULL_WAITING, (*BULLMQ, "drain"), _IS_EMPTY),
    Case("BullMQ: `obliterate`", 1_000_000, _BULL_WAITING, (*BULLMQ, "obliterate"), _IS_EMPTY),
    Case(
        "BullMQ: `removeOnComplete`",
        1_000_000,
        _BULL_JOB + f"call('ZADD', '{_BULL}completed', n, n)",
        (*BULLMQ, "trim"),
        f"call('ZCARD', '{_BULL}completed') == 1000 and call('DBSIZE') < 1030",
    ),
    Case(
        "BullMQ: delayed jobs fall due",
        1_000_000,
        _BULL_JOB + f"call('ZADD', '{_BULL}delayed', n, n)",
        (*BULLMQ, "due"),
        f"call('LLEN', '{_BULL}wait') + call('ZCARD', '{_BULL}completed') == jobs + 1",
    ),
    Case(
        "BullMQ: a flow", 50_000, "", (*BULLMQ, "flow"), f"call('LLEN', '{_BULL}wait') == jobs + 1"
    ),
    Case(
        "one script moves due jobs, as Laravel does",
        1_000_000,
        "call('ZADD', 'later', n, string.rep(redis.sha1hex(n), 2) .. string.rep('x', 320))",
        MOVE_DUE_JOBS,
        _ARE_MOVED,
    ),
    Case(
        "similar jobs of 3 KB, all at once",
        10_000,
        f"call('ZADD', 'later', n, {_SIMILAR_JOB})",
        MOVE_DUE_JOBS,
        _ARE_MOVED,
    ),
    Case(
        "similar jobs of 3 KB, one at a time",
        10_000,
        f"call('RPUSH', 'later', {_SIMILAR_JOB})",
        "while redis.call('RPOPLPUSH', KEYS[1], KEYS[2]) do end",
        _ARE_MOVED,
    ),
)


def evaluate(server: str, script: str, *keys: str) -> object:
    """Runs a script as a client that waits without a limit, and sends it once."""
    while True:
        connection = redis.Connection(
            *parse_address(server), socket_timeout=None, client_name="no-resend"
        )
        try:
            connection.send_command("EVAL", f"local call = redis.call {script}", len(keys), *keys)
            return connection.read_response()
        except redis.ResponseError as error:
            if not str(error).startswith("BUSY"):  # Redis's answer during another script
                raise
            time.sleep(0.1)
        finally:
            connection.disconnect()


def act(server: str, action: tuple[str, ...] | str, jobs: int) -> str:
    """Returns the error that the application has got, if any."""
    if isinstance(action, str):
        try:
            evaluate(server, action, "later", "queue", "notes")
        except redis.RedisError as error:
            return str(error)
        return ""
    command = [*action, server, str(jobs)]
    ended = subprocess.run(command, capture_output=True, text=True, check=False)
    return ended.stderr.splitlines()[-1].split("Error: ")[-1] if ended.returncode else ""


def settled_term(system: System) -> int:
    return max(each.term for each in settle(system)) if isinstance(system, Quorate) else 0


def fill(server: str, case: Case, jobs: int) -> None:
    if not isinstance(case.action, str):
        subprocess.run([*case.action[:-1], "sample", server], check=True)
    for first in range(1, jobs + 1, _FILLED_AT_ONCE):
        last = min(jobs, first + _FILLED_AT_ONCE - 1)
        evaluate(server, f"for n = {first}, {last} do {case.fill} end")


def measure(system: System, case: Case, jobs: int) -> list[str]:
    server = system.servers[0]
    fill(server, case, jobs)
    term = settled_term(system)
    with bystanders(system) as verdicts:
        for pid in system.pids:
            reset_peak(pid)
        begun, cpu_s = time.perf_counter(), system.cpu_s
        error = act(server, case.action, jobs)
        is_done = evaluate(server, f"local jobs = {jobs} return {case.is_done}")
        seconds = time.perf_counter() - begun
        elections = settled_term(system) - term
        cpu_s = (system.cpu_s - cpu_s) / len(system.pids)
    result = ("done" if is_done else "**not done**") + (error and f", got `{error.split()[0]}`")
    peak = max(map(peak_mib, system.pids))
    return [f"{seconds:.1f}", f"{cpu_s:.1f}", f"{peak:,.0f}", str(elections), result, *verdicts]


def node_cpu_s(version: str, case: Case, jobs: int, directory: Path) -> float:
    with Quorate(directory, program=program_of(version)) as cluster:
        server = cluster.servers[0]
        fill(server, case, jobs)
        with redis.Redis(*parse_address(server)) as client:
            client.config_set("max-work-ms", 60_000)  # the most that level 7 allows
        settle(cluster)
        wait_until_idle([cluster])
        before_s = cluster.cpu_s
        error = act(server, case.action, jobs)
        if not evaluate(server, f"local jobs = {jobs} return {case.is_done}"):
            sys.exit(f"{version} has not completed {case.name}: {error}")
        settle(cluster)
        return (cluster.cpu_s - before_s) / len(cluster.pids)


def compare(version: str, case: Case, jobs: int, directory: Path, *, rounds: int) -> list[str]:
    ours: list[float] = []
    theirs: list[float] = []
    for number in range(rounds):
        for each, times in ((".", ours), (version, theirs))[:: -1 if number % 2 else 1]:
            times.append(node_cpu_s(each, case, jobs, directory))
    medians = (f"{statistics.median(times):.2f}" for times in (ours, theirs))
    return [*medians, format_ratio(ours, theirs)]


def retry_endless_script(cluster: Quorate, seconds: float) -> None:
    counter, term = Caller(cluster.servers[-1], "INCR", "count"), settled_term(cluster)
    ends = [begun := time.perf_counter()]
    with counter:
        while ends[-1] < begun + seconds:
            with contextlib.suppress(redis.ResponseError):
                evaluate(cluster.servers[0], "while not call('GET', KEYS[1]) do end", "never")
            ends.append(time.perf_counter())
    gaps = [later - earlier for earlier, later in itertools.pairwise(counter.answered_at)]
    print(
        f"The first of {len(ends) - 1} runs took {ends[1] - begun:.0f} s. In "
        f"{sum(gap for gap in gaps if gap < _SERVING_GAP_S):.0f} of {ends[-1] - begun:.0f} s, "
        f"writes were answered within {_SERVING_GAP_S} s. The count of {len(counter.answered_at)}: "
        f"{counter.judge_count()}. Elections: {settled_term(cluster) - term}."
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("words", nargs="*", metavar="WORD", help="in the names of the cases")
    parser.add_argument("--scale", type=float, default=1.0, help="a factor for all sizes")
    parser.add_argument("--endless-s", type=float, help="how long an endless script is retried")
    parser.add_argument("--against", metavar="VERSION", help="a commit, or a checkout's directory")
    parser.add_argument("--rounds", type=int, default=3, help="with --against")
    options = parser.parse_args()
    if options.rounds < 2:
        parser.error("an interval needs at least two --rounds")
    words = [word.lower() for word in options.words] or [""]
    cases = [case for case in CASES if any(word in case.name.lower() for word in words)]
    with tempfile.TemporaryDirectory() as temporary:
        directory = Path(temporary, "system")
        if options.endless_s:
            with Quorate(directory) as cluster:
                retry_endless_script(cluster, options.endless_s)
            return
        if not INSTALLED.exists():
            sys.exit("the libraries are not installed: run `make build/jobs/.installed`")
        headings = _COMPARED_HEADINGS if options.against else _HEADINGS
        print_row(headings)
        print("|---" * len(headings) + "|")
        for case in cases:
            jobs = round(case.jobs * options.scale)
            if options.against:
                cells = compare(options.against, case, jobs, directory, rounds=options.rounds)
                print_row([case.name, f"{jobs:,}", *cells])
                continue
            for kind in (Quorate, Redis):
                with kind(directory) as system:
                    cells = measure(system, case, jobs)
                print_row([f"{case.name}, on {kind.name}", f"{jobs:,}", *cells])


if __name__ == "__main__":
    main()
