"""Checks that three nodes and a proxy lose nothing and stop growing, in an hour of faults.

    python -m benchmarks.sizes.endurance [--keys 5000000] [--rounds 60] [--round-s 60]
        [--rate COMMANDS_A_SECOND] [--rest]

The nodes first store `--keys` sessions, and collections of 50 to 600 members. Then a mixed load and
the queues of BullMQ and Sidekiq run beside that data, and three subscribers receive a stream of
messages through the proxy. `make install-test-programs` installs the libraries. Without `--rate`,
the mixed load runs at half of its measured maximum.

Each round starts with a fault of a node, and a fault of BullMQ's workers or proxy. During the
node's fault, Sidekiq's proxy is killed, so that only its journal knows of the jobs that it has
popped. A restart would hide a leak, so node 3 is the only node that is killed, and each queue has a
proxy of its own, which is not measured.

In one round of five, the fault is followed by a burst of long scripts through the proxy, at five
times the cluster's capacity. In another round, a follower is slowed to a tenth of its CPU time.
In two others, 2,000 clients connect at once, half to the leader and half to the proxy. Clerks,
redis-py and BullMQ hold 100 locks each for the whole run (`harness/overload/locks.py`).

Between the faults it takes a sample each second. The *level* of memory and of descriptors is their
90th percentile. The level of disk use is its minimum, because each snapshot doubles it for a while.
The run passes, with exit status 0, if

* no level is higher in the last quarter than in the third by more than `ALLOWED_GROWTH`. The first
  half does not count, because abandoned sessions stay for 30 minutes. Neither does the memory of
  node 3 under load, which belongs to a new process after each restart, and follows its backlog;
* the load has reached 90% of its rate in the rounds without a burst, and has never had an error
  other than those of an outage or overload;
* node 3 is current within five minutes of each restart, while the load and the faults continue;
* the bursts have caused rejections, and the number of executed scripts agrees with their replies;
* no lock has been lost, and every client of a storm has been served;
* each increment of a counter through the proxy has taken effect once;
* each subscriber has received every acknowledged message once and in order, without a disconnect;
* every accepted job has run, and the stored data is unchanged.

A node reuses the memory that it has freed, which can hide a leak. With `--rest`, each quarter
therefore ends *at rest*: the pipelines pause, and the nodes take a snapshot and defragment. Then
only a leak of up to 12 MiB an hour passes. Use `--rest` with few keys, such as `--keys 20000`,
because defragmenting five million keys under this load takes over five minutes.

Duplicated jobs are only reported, because a client resends its command if its proxy is killed.
"""

import argparse
import asyncio
import contextlib
import itertools
import multiprocessing
import resource
import shutil
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from pathlib import Path

import psutil
import uvloop
from benchmarks.harness.cluster_watch import wait_until_caught_up, wait_until_current
from benchmarks.harness.jobs import programs
from benchmarks.harness.jobs.steady_queue import SteadyQueue
from benchmarks.harness.messages.numbered import NumberedMessages
from benchmarks.harness.mixed_load import MixedLoad
from benchmarks.harness.overload.clients import COUNTER, OK, Outcome, Writers
from benchmarks.harness.overload.cpu_limits import CpuLimits
from benchmarks.harness.overload.locks import CountAllLost, held_locks
from benchmarks.harness.sizing_meters import take_snapshot
from benchmarks.harness.stored_data import count_changed_keys, store_data
from benchmarks.harness.storm import join_and_leave
from benchmarks.harness.systems.proxies import Proxy
from benchmarks.harness.systems.system import process_cpu_s

from quorate.cli.up.cluster import poll
from quorate.cli.up.cluster_file import LocalClusterError
from quorate.client.connection.ask import NoAnswerError, ask
from quorate.raft.configuration import NodeId
from quorate.testing.temporary.supervisor import TIMEOUT_S, Supervisor
from quorate.wire.resp_limits import MIB

FAULTS = (
    ("freeze", 1, 1, SteadyQueue.kill_worker, "storm"),
    ("cut", 1, 2, SteadyQueue.restart_proxy, "burst"),
    ("handover", 2, 3, SteadyQueue.kill_worker, "slow"),
    ("kill", 3, 1, SteadyQueue.kill_proxy, None),
    ("cut", 2, 1, SteadyQueue.kill_worker, "storm"),
)
"""The fault, its node, the leader for the rest of the round, BullMQ's fault, and the sequel."""
RESTARTED = NodeId(3)
FAULT_S = 4
PROXY_KILL_S = 0.3
"""Sidekiq's proxy is killed this long after the start of a fault, before a new leader serves."""
CATCH_UP_S = 300
BURST_S = 10
BURST_FACTOR = 5
SCRIPT_WRITES = 1_000
"""Long scripts overload the nodes but not this process, which carries the links between them."""
SLOW_S = 20
"""Long enough for the follower to fall so far behind that it sheds its clients."""
STORM_CLIENTS = 1_000
LOCKS = 100
FULL_RATE_S = 15
REST_TIMEOUT_S = 180
MAX_KEYS_AT_REST = 100_000
ALLOWED_GROWTH = {
    "memory": 16,  # MiB; a node does not defragment for less
    "descriptors": 10,  # less than one for each fault
    "disk": 33,  # MiB; the log has files of 16 MiB, and at times a spare one
    "memory at rest": 3,
    "disk at rest": 17,
}
OUTAGE_ERRORS = {"UNKNOWN", "NOTEXECUTED", "UNAVAILABLE"}

Sample = dict[tuple[str, str], float]
"""By figure and process."""


def take_sample(cluster: Supervisor, proxy: Proxy) -> Sample:
    places = {f"node {n}": (cluster.pid(n), cluster.log_path(n).parent) for n in cluster.nodes}
    places["proxy"] = proxy.pids[0], proxy.directory
    sample: Sample = {}
    for name, (pid, directory) in places.items():
        process = psutil.Process(pid)
        sample["memory", name] = process.memory_info().rss / MIB
        sample["descriptors", name] = process.num_fds()
        sample["disk", name] = 0
        for path in directory.rglob("*"):
            with contextlib.suppress(FileNotFoundError):
                sample["disk", name] += path.stat().st_size / MIB
    return sample


def levels(samples: list[Sample]) -> Sample:
    rank = len(samples) * 9 // 10
    return {
        key: sorted(sample[key] for sample in samples)[0 if key[0] == "disk" else rank]
        for key in samples[0]
    }


def describe(sample: Sample) -> str:
    return "  ".join(
        figure + "".join(f" {value:5.1f}" for (kind, _), value in sample.items() if kind == figure)
        for figure in dict.fromkeys(kind for kind, _ in sample)
    )


def excess_growth(before: Sample, after: Sample) -> list[str]:
    return [
        f"{figure} of {name} grew by {growth:.1f}"
        for (figure, name), value in after.items()
        if (figure, name) != ("memory", f"node {RESTARTED}")
        and (growth := value - before[figure, name]) > ALLOWED_GROWTH[figure]
    ]


async def sample_at_rest(cluster: Supervisor, proxy: Proxy, load: MixedLoad) -> Sample:
    async def compact(node: NodeId) -> None:
        call = partial(ask, cluster.servers[node - 1], timeout_s=TIMEOUT_S)

        async def has_defragmented() -> bool:
            await asyncio.sleep(1)
            return b"active_defrag_running:0" in await call(b"INFO", b"memory")

        await asyncio.sleep(1)  # the last pipelines end
        await take_snapshot(cluster, node)
        await call(b"MEMORY", b"PURGE")
        await poll(has_defragmented, REST_TIMEOUT_S)

    samples = []
    async with load.pause, asyncio.timeout(REST_TIMEOUT_S):
        for _ in range(3):  # one try may leave a few MiB
            await asyncio.gather(*map(compact, cluster.nodes))
            samples.append(take_sample(cluster, proxy))
    return {
        (f"{figure} at rest", name): min(sample[figure, name] for sample in samples)
        for figure, name in samples[0]
        if figure != "descriptors"
    }


async def inflict(cluster: Supervisor, fault: str, node: NodeId) -> None:
    match fault:
        case "freeze":
            cluster.pause_node(node)
            await asyncio.sleep(FAULT_S)
            cluster.resume_node(node)
        case "cut":
            cluster.cut_off({node})
            await asyncio.sleep(FAULT_S)
            cluster.heal()
        case "kill":
            cluster.kill_node(node)
            await asyncio.sleep(FAULT_S)
            await cluster.start_nodes(node)


async def slow_down(pid: int) -> None:
    before_s = process_cpu_s(pid)
    await asyncio.sleep(2)
    cores = (process_cpu_s(pid) - before_s) / 2 / 10
    limits = CpuLimits()
    try:
        await asyncio.to_thread(limits.set, pid, cores)
        await asyncio.sleep(SLOW_S)
    finally:
        await asyncio.to_thread(limits.close)
    print(f"   a follower had {cores:.3f} cores for {SLOW_S} s")


async def send_storm(*servers: str) -> list[str]:
    """Returns the failures. Other processes connect, because this one carries the nodes' links."""
    began_s, loop = time.perf_counter(), asyncio.get_running_loop()
    with ProcessPoolExecutor(len(servers), multiprocessing.get_context("forkserver")) as pool:
        storms = [loop.run_in_executor(pool, join_and_leave, s, STORM_CLIENTS) for s in servers]
        served = sum(await asyncio.gather(*storms))
    print(f"   a storm's {served} clients were served in {time.perf_counter() - began_s:.1f} s")
    return [] if served == len(servers) * STORM_CLIENTS else ["a storm's clients were not served"]


def count_replies(outcomes: list[Outcome]) -> Counter[str]:
    return Counter(each.code.decode() for each in outcomes)


async def send_burst(writers: Writers) -> None:
    began_s = time.perf_counter()
    with contextlib.closing(writers):  # its connections must not count as the proxy's level
        async with asyncio.timeout(BURST_S + TIMEOUT_S), asyncio.TaskGroup() as requests:
            async with writers.at_full_speed(clients=8):
                await asyncio.sleep(3)
            ended_s, before = time.perf_counter(), len(writers.outcomes)
            capacity = writers.acknowledged(began_s, ended_s) / (ended_s - began_s)
            await writers.offer(requests, BURST_FACTOR * capacity, BURST_S)
    replies = count_replies(writers.outcomes[before:])
    print(f"   burst at a capacity of {capacity:.0f} scripts a second: {dict(replies)}")


async def check_bursts(server: str, writers: Writers) -> list[str]:
    """Returns the failures."""
    replies = count_replies(writers.outcomes)
    executed = int(await ask(server, b"GET", COUNTER, timeout_s=TIMEOUT_S) or 0)
    print(f"all bursts: {dict(replies)}; {executed} scripts were executed")
    acknowledged = replies.pop(OK.decode(), 0)
    failures = [f"error in a burst: {code}" for code in replies.keys() - OUTAGE_ERRORS]
    if not acknowledged <= executed <= acknowledged + replies["UNKNOWN"]:
        failures.append("the number of executed scripts contradicts their replies")
    if not replies["NOTEXECUTED"]:
        failures.append("no burst has overloaded the cluster")
    return failures


def check_messages(messages: NumberedMessages) -> list[str]:
    """Returns the failures."""
    outcome = messages.finish()
    print(f"{outcome.acknowledged} messages were acknowledged")
    return [f"{library}: {harm}" for library, harm in outcome.harm.items() if any(harm)]


async def catches_up(cluster: Supervisor, started_s: float) -> bool:
    """Returns whether the restarted node becomes current in time."""
    left_s = started_s + CATCH_UP_S - time.perf_counter()
    try:
        await wait_until_current(cluster, RESTARTED, NodeId(1), left_s)
    except TimeoutError:
        print(f"   node {RESTARTED} is NOT current after {CATCH_UP_S} s")
        return False
    print(f"   node {RESTARTED} is current after {time.perf_counter() - started_s:.0f} s")
    return True


async def hand_over(cluster: Supervisor, node: NodeId) -> None:
    async def leads() -> bool:
        leader = await cluster.wait_for_leader(TIMEOUT_S)
        if leader.id != node:
            command = b"QUORATE.MEMBER", b"TRANSFER", b"%d" % node
            with contextlib.suppress(NoAnswerError):
                await ask(leader.client_address, *command, timeout_s=5)
            await asyncio.sleep(1)
        return leader.id == node

    await poll(leads, 2 * TIMEOUT_S)


async def count_sessions(cluster: Supervisor) -> int:
    metrics = await ask(cluster.servers[0], b"QUORATE.METRICS", timeout_s=TIMEOUT_S)
    return int(metrics.partition(b"\nquorate_sessions ")[2].split()[0])


async def measure_full_rate(load: MixedLoad) -> float:
    await asyncio.sleep(5)  # the clients connect
    before = load.commands
    await asyncio.sleep(FULL_RATE_S)
    rate = (load.commands - before) / FULL_RATE_S
    print(f"full rate: {rate:.0f} commands a second")
    return rate


async def run_rounds(
    cluster: Supervisor,
    proxy: Proxy,
    load: MixedLoad,
    *,
    bullmq: SteadyQueue,
    sidekiq: SteadyQueue,
    writers: Writers,
    count_lost_locks: CountAllLost,
    options: argparse.Namespace,
) -> list[str]:
    """Returns the failures."""
    load.rate = options.rate or await measure_full_rate(load) / 2
    print(f"aiming at {load.rate:.0f} a second; the levels are of nodes 1, 2, 3 and the proxy")
    quarters, of_quarter, rates, restarts, failures = [], [], [], [], []
    rounds = itertools.islice(itertools.cycle(FAULTS), options.rounds)
    for number, (fault, node, leader, fail, sequel) in enumerate(rounds, start=1):
        # A leader with a long backlog would stop all clients. This wait also delays the next kill.
        is_behind = leader == RESTARTED and restarts and not await restarts[-1]
        began_s, before, samples = time.perf_counter(), load.commands, []
        fail(bullmq)
        asyncio.get_running_loop().call_later(PROXY_KILL_S, sidekiq.kill_proxy)
        try:
            await inflict(cluster, fault, NodeId(node))
            if fault == "kill":
                restarts.append(asyncio.create_task(catches_up(cluster, began_s + FAULT_S)))
            await hand_over(cluster, NodeId(1 if is_behind else leader))
            if sequel == "burst":
                await send_burst(writers)
            elif sequel == "slow":
                await slow_down(cluster.pid(NodeId(node)))
            elif sequel == "storm":
                failures += await send_storm(cluster.servers[leader - 1], proxy.servers[0])
        except* (OSError, LocalClusterError) as errors:  # the other checks are still of interest
            failures.append(f"round {number}: {errors.exceptions[0]!r}")
            print(failures[-1])
        while not samples or time.perf_counter() < began_s + options.round_s:
            await asyncio.sleep(1)
            samples.append(take_sample(cluster, proxy))
        of_quarter += samples
        rate = (load.commands - before) / (time.perf_counter() - began_s)
        if sequel != "burst":
            rates.append(rate)
        print(
            f"{number:2} {fault:>8} {node} {rate:6.0f}/s  {describe(levels(samples))}  "
            f"sessions {await count_sessions(cluster)}  errors {load.errors.total()}  "
            f"lost locks {sum((await count_lost_locks()).values())}"
        )
        if number % (options.rounds // 4) == 0:
            at_rest = await sample_at_rest(cluster, proxy, load) if options.rest else {}
            quarters.append(levels(of_quarter) | at_rest)
            of_quarter.clear()
            print(f"quarter {len(quarters)}: {describe(quarters[-1])}")
    if late := (await asyncio.gather(*restarts)).count(False):
        failures.append(f"node {RESTARTED} was not current in time after {late} restarts")
    failures += [f"{name} lost {n} locks" for name, n in (await count_lost_locks()).items() if n]
    failures += excess_growth(*quarters[2:])
    rate = sum(rates) / len(rates)
    print(
        f"{load.commands} commands, {rate:.0f} a second; {load.visits} short connections, "
        f"{load.programs} programs, {load.increments} exact increments; errors: {dict(load.errors)}"
    )
    if rate < 0.9 * load.rate:
        failures.append("the rate was too low")
    return failures + [f"error: {code}" for code in load.errors.keys() - OUTAGE_ERRORS]


async def run(directory: Path, options: argparse.Namespace) -> list[str]:
    cluster = Supervisor(directory, 3, serve_options=())
    await cluster.open_proxies()
    async with contextlib.AsyncExitStack() as stack:
        stack.push_async_callback(cluster.close)
        await cluster.found()
        await hand_over(cluster, NodeId(1))
        print(f"build: {(await cluster.wait_for_leader(TIMEOUT_S)).build}")
        await store_data(cluster.servers[0], options.keys)
        print(f"{options.keys} keys are stored")
        proxy = Proxy(cluster)
        proxy.directory.mkdir()
        stack.callback(proxy.stop)
        await asyncio.to_thread(proxy.start)  # this loop carries the links between the nodes
        load = await asyncio.to_thread(MixedLoad, cluster.servers, proxy.servers[0])
        start_queue = partial(asyncio.to_thread, SteadyQueue)
        bullmq = await start_queue(directory / "bullmq", cluster.servers, programs.bullmq("proxy"))
        stack.callback(bullmq.close)
        sidekiq = await start_queue(
            directory / "sidekiq", cluster.servers, programs.sidekiq("proxy")
        )
        stack.callback(sidekiq.close)
        messages = await asyncio.to_thread(NumberedMessages, directory, ("proxy", *proxy.servers))
        stack.callback(messages.close)
        writers = Writers(
            proxy.servers[0], script_writes=SCRIPT_WRITES, keys=100, first_key=options.keys
        )
        locks = held_locks(cluster.servers, proxy.servers[0], LOCKS)
        async with locks as lost, asyncio.TaskGroup() as tasks:
            loading = tasks.create_task(load.run())
            failures = await run_rounds(
                cluster,
                proxy,
                load,
                bullmq=bullmq,
                sidekiq=sidekiq,
                writers=writers,
                count_lost_locks=lost,
                options=options,
            )
            loading.cancel()
        print(f"failures so far: {'; '.join(failures) or 'none'}")
        print("waiting for the last jobs, and reading the stored keys")
        failures += await asyncio.to_thread(check_messages, messages)
        for queue in (bullmq, sidekiq):
            failures += await asyncio.to_thread(queue.finish)
        # Node 3 is read because it was killed, and so has to restore the data from its disk.
        await wait_until_caught_up(cluster, follower=RESTARTED, leader=NodeId(1))
        if changed := await asyncio.to_thread(count_changed_keys, cluster.servers[2], options.keys):
            failures.append(f"{changed} stored keys have changed")
        return failures + await check_bursts(cluster.servers[0], writers)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--keys", type=int, default=5_000_000)
    parser.add_argument("--rounds", type=int, default=60)
    parser.add_argument("--round-s", type=float, default=60)
    parser.add_argument("--rate", type=float)
    parser.add_argument("--rest", action="store_true", help="find small leaks; needs few keys")
    options = parser.parse_args()
    if options.rounds < 1 or options.rounds % (4 * len(FAULTS)):
        parser.error(f"--rounds is a multiple of {4 * len(FAULTS)}: all quarters need equal faults")
    if options.rest and options.keys > MAX_KEYS_AT_REST:
        parser.error(f"--rest takes too long with many keys: use --keys {MAX_KEYS_AT_REST} or less")
    if not programs.INSTALLED.exists() or not programs.has_sidekiq():
        sys.exit("BullMQ or Sidekiq is not installed: run `make install-test-programs`")
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))  # for the bursts
    sys.stdout.reconfigure(line_buffering=True)
    directory = Path(tempfile.mkdtemp(prefix="quorate-endurance-"))
    print(f"a failed run keeps its logs and data in {directory}")
    if failures := uvloop.run(run(directory, options)):
        sys.exit(f"FAILS: {'; '.join(failures)}")
    shutil.rmtree(directory)
    print("passes")


if __name__ == "__main__":
    main()
