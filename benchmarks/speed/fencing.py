"""Counts stale writes behind a lock while holders are paused and killed, and servers fail.

    python -m benchmarks.speed.fencing [--seconds 300] [--seed 1] [--directory DIRECTORY] [ROW ...]

It needs `redis-server`, and network namespaces, as `make test-namespaces` does. In each row, four
processes contend for a lock with a lease of 2 s, and write to a resource that refuses a token below
the greatest that it has seen. Holders are paused for 4 s (SIGSTOP) or killed. The leader, or the
server in use, is killed or cut off from the other two for 4 s. The rows run at the same time:

    quorate      `Clerk.lock`
    redis        redis-py's `Lock` on Redis with Sentinel. It has no token, so nothing is refused.
    redis-incr   that lock, with a token from `INCR`

Redis has its safest settings (`harness/jobs/servers.py`). Its clients send no `WAIT`, as redis-py's
lock sends none; that would make a lost lock or token rarer. Redlock is not measured. Any lock
without a token lets a paused holder write, so `redis-incr` is the row to compare with Quorate's.

A write is stale if the resource has already accepted one of a later holder;
`harness/fencing/resource.py` defines all figures without trusting the tokens. The exit status is 1
if Quorate breaks a promise, or if the run was too short to produce a stale write. The logs and all
writes stay in the directory, `build/run/fencing`.
"""

import argparse
import contextlib
import json
import shutil
import sys
import threading
from collections import Counter
from concurrent.futures import FIRST_EXCEPTION, ThreadPoolExecutor, wait
from pathlib import Path
from typing import NamedTuple

from benchmarks.harness.fencing.resource import Verdict, judge, running_resource
from benchmarks.harness.fencing.trial import Trial
from benchmarks.harness.jobs.ledger import now_s
from benchmarks.harness.jobs.servers import QuorateServers, RedisServers, Servers
from benchmarks.harness.networks.hosts import Network, why_impossible
from benchmarks.harness.systems.other_systems import redis_program
from benchmarks.harness.systems.system import NotInstalledError

ROWS: dict[str, type[Servers]] = {
    "quorate": QuorateServers,
    "redis": RedisServers,
    "redis-incr": RedisServers,
}
TITLES = {
    "quorate": "`Clerk.lock`",
    "redis": "redis-py's `Lock`",
    "redis-incr": "that lock, with a token from `INCR`",
}
FAULTS = ("holders paused", "holders killed", "servers killed", "servers cut off")
MAX_PAUSE_S = 20.0
"""Quorate's lock counts as stuck after this time, which is several faults long."""


class Result(NamedTuple):
    faults: Counter[str]
    verdict: Verdict


def run(rows: list[str], seconds: float, seed: int, directory: Path) -> dict[str, Result]:
    stopping = threading.Event()
    resources, trials = {}, {}
    with contextlib.ExitStack() as stack:
        for row in rows:
            shutil.rmtree(directory / row, ignore_errors=True)
            resources[row] = stack.enter_context(running_resource())
            network = stack.enter_context(contextlib.closing(Network(4, directory / row)))
            servers = ROWS[row](network)
            servers.start()
            trials[row] = Trial(row, servers, resources[row], stopping)
            trials[row].wait_for_all_contenders()
        end_s = inject_faults([*trials.values()], seconds, seed, stopping)
    for row, resource in resources.items():
        lines = (json.dumps(write._asdict()) + "\n" for write in resource.writes)
        (directory / row / "writes.jsonl").write_text("".join(lines))
    return {row: Result(trials[row].faults, judge(resources[row].writes, end_s)) for row in rows}


def inject_faults(
    trials: list[Trial], seconds: float, seed: int, stopping: threading.Event
) -> float:
    """Returns the time at which the last fault has ended. An error ends all faults early."""
    with ThreadPoolExecutor(2 * len(trials)) as threads:
        try:
            running = [threads.submit(trial.disturb_holders, 2 * seed) for trial in trials]
            running += [threads.submit(trial.disturb_servers, 2 * seed + 1) for trial in trials]
            wait(running, seconds, FIRST_EXCEPTION)
        finally:
            stopping.set()
    for schedule in running:
        schedule.result()
    for trial in trials:
        trial.check_contenders()
    return now_s()


def figures_of(row: str, result: Result) -> dict[str, str]:
    verdict = result.verdict
    counts = {
        "grants": verdict.grants,
        **{name: result.faults[name] for name in FAULTS},
        "overlaps of holders": verdict.overlaps,
        "stale writes rejected": verdict.stale_refused,
        "stale writes accepted": verdict.stale_accepted,
        "current writes rejected": verdict.current_refused,
    }
    tokens = {"tokens repeated": verdict.repeated_tokens, "tokens falling": verdict.falling_tokens}
    return {
        **{name: f"{count:,}" for name, count in counts.items()},
        **{name: "no token" if row == "redis" else f"{count:,}" for name, count in tokens.items()},
        "longest pause": f"{verdict.longest_pause_s:.1f} s",
    }


def print_table(results: dict[str, Result]) -> None:
    columns = [figures_of(row, result) for row, result in results.items()]
    print(f"| | {' | '.join(TITLES[row] for row in results)} |\n|---|{'---|' * len(results)}")
    for name in columns[0]:
        print(f"| {name} | {' | '.join(column[name] for column in columns)} |")


def exit_unless_proven(verdict: Verdict) -> None:
    broken = verdict.broken_promises
    if verdict.longest_pause_s > MAX_PAUSE_S:
        broken.append(f"no write for {verdict.longest_pause_s:.0f} s")
    if broken:
        sys.exit(f"Quorate has broken its promises. {'; '.join(broken)}")
    if not verdict.stale_refused:
        sys.exit("no stale write has reached Quorate's resource: run it for more --seconds")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("rows", nargs="*", metavar="ROW", help=", ".join(ROWS))
    parser.add_argument("--seconds", type=float, default=300)
    parser.add_argument("--seed", type=int, default=1, help="of the times between faults")
    parser.add_argument("--directory", type=Path, default=Path("build/run/fencing"))
    arguments = parser.parse_args()
    if unknown := set(arguments.rows) - set(ROWS):
        parser.error(f"no row is named {min(unknown)}; choose from {', '.join(ROWS)}")
    if reason := why_impossible():
        sys.exit(reason)
    try:
        redis_program("redis-cli")
    except NotInstalledError as error:
        sys.exit(str(error))
    print(f"{arguments.seconds:g} s of faults, seed {arguments.seed}\n", flush=True)
    rows = [row for row in ROWS if row in (arguments.rows or ROWS)]
    results = run(rows, arguments.seconds, arguments.seed, arguments.directory.absolute())
    print_table(results)
    if "quorate" in results:
        exit_unless_proven(results["quorate"].verdict)


if __name__ == "__main__":
    main()
