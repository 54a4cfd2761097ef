"""Large calls against real nodes with little memory: `python -m tests.fuzz.small_nodes [--help]`.

Each seed is one life of a new cluster with default settings: it is filled, gets the steps of
`large_calls`, and is stopped or killed. No node may end by itself, and all have to come back in
the same memory with the same data.
"""

import argparse
import asyncio
import contextlib
import hashlib
import itertools
import random
import re
import socket
import sys
import tempfile
from pathlib import Path

import hiredis
from tests.fuzz.large_calls import MIB, draw_steps
from tests.support.eventually import eventually

from quorate.cli.up.cluster import QUORATE, LocalCluster
from quorate.node.memory_plan import MemoryPlan
from quorate.protocol.addresses import parse_address
from quorate.runtime.clock import monotonic_us
from quorate.wire.resp_client import encode_command

_OPTIONS = ("--command-timeout-s=600",)
_READS = {
    "string": ["MGET"],
    "list": ["LRANGE", 0, -1],
    "hash": ["HGETALL"],
    "set": ["SMEMBERS"],
    "zset": ["ZRANGE", 0, -1, "WITHSCORES"],
}
_PATIENCE_S = 600


class NodeEndedError(Exception):
    """A node has ended by itself."""


def live(seed, directory, *, steps, memory_mib=256, nodes=1, say=lambda _line: None):
    """Runs one life; returns the most resident memory of a node, in MiB."""
    program = ("prlimit", f"--data={memory_mib * MIB}", *QUORATE)
    limit = MemoryPlan(memory_mib * MIB).max_memory
    with LocalCluster.create(
        directory, nodes=nodes, serve_options=_OPTIONS, program=program
    ) as cluster:
        _start(cluster)
        servers = itertools.cycle(cluster.servers)
        for step in draw_steps(random.Random(seed), steps, limit):
            with _watching(cluster, _describe(step)):
                reply = _send(next(servers), step)
            shown = reply if isinstance(reply, Exception) else type(reply).__name__
            say(f"{_peak_mib(cluster)} MiB: {_describe(step)} -> {shown}")
        with _watching(cluster, "the digest"):
            before, peak = _digest(next(servers)), _peak_mib(cluster)
        if seed % 2:
            cluster.kill(*cluster.running)
        cluster.stop()
        with _watching(cluster, "the restart"):
            _start(cluster)
            assert set(map(_digest, cluster.servers)) == {before}, (
                "the data has changed by the restart"
            )
            assert _send(cluster.servers[0], [[b"FLUSHALL"], [b"SET", b"k", b"v"]]) == b"OK"
        return max(peak, _peak_mib(cluster))


def _start(cluster):
    cluster.start()
    asyncio.run(cluster.wait_until_serving(_PATIENCE_S))


@contextlib.contextmanager
def _watching(cluster, activity):
    """Raises `NodeEndedError`, with the end of the node's log, if one has ended."""
    try:
        yield
    except ConnectionError:
        eventually(lambda: len(cluster.running) < len(cluster.members), "the node has ended")
    finally:
        for node, _ in cluster.take_exits():
            log = cluster.log_path(node).read_text()[-1500:]
            raise NodeEndedError(f"node {node} has ended at {activity}\n{log}")


def _send(server, calls):
    """Sends calls together; returns the last reply."""
    reader, reply = hiredis.Reader(notEnoughData=...), ...
    address = parse_address(server)
    with socket.create_connection((address.host, address.port), _PATIENCE_S) as connection:
        for call in calls:
            connection.sendall(encode_command(*call))
        for _ in calls:
            while (reply := reader.gets()) is ...:
                if not (data := connection.recv(MIB)):
                    raise ConnectionResetError
                reader.feed(data)
    return reply


def _describe(step):
    parts = []
    for call, equal in itertools.groupby(step):
        words = [w.decode() if len(w) < 120 else f"<{len(w)} bytes>" for w in call[:10]]
        more = f" ... ({len(call)} words)" if len(call) > 10 else ""
        times = len(list(equal))
        parts.append(f"{f'{times} x ' * (times > 1)}{' '.join(words)}{more}")
    return "; ".join(parts)


def _digest(server):
    """Returns a checksum of all data. That of `DEBUG STATE` changes with the time of a restart."""
    checksum = hashlib.sha256()
    for select, kind in itertools.product((["SELECT", 0], ["SELECT", 1]), _READS):
        keys, cursor = set(), None
        while cursor != b"0":
            scan = ["SCAN", cursor or 0, "COUNT", 5000, "TYPE", kind]
            cursor, some = _send(server, [select, scan])
            keys.update(some)
        ordered, (name, *rest) = sorted(keys), _READS[kind]
        at_a_time = 1000 if kind == "string" else 1
        for first in range(0, len(ordered), at_a_time):
            some = ordered[first : first + at_a_time]
            reply = _send(server, [select, [name, *some, *rest]])
            parts = [str(reply).encode()] if isinstance(reply, Exception) else reply
            for part in (*some, *(sorted(parts) if kind in {"hash", "set"} else parts)):
                checksum.update(hashlib.sha256(part).digest())
    return checksum.digest()


def _peak_mib(cluster):
    texts = (Path(f"/proc/{cluster.pid(node)}/status").read_text() for node in cluster.running)
    peaks = (kib for text in texts for kib in re.findall(r"VmHWM:\s*(\d+)", text))
    return max(map(int, peaks), default=0) // 1024


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=1, help="of the first life")
    parser.add_argument("--seconds", type=float, default=60, help="no life begins after this time")
    parser.add_argument("--steps", type=int, default=100, help="of each life")
    parser.add_argument("--memory-mib", type=int, default=256)
    parser.add_argument("--nodes", type=int, default=1)
    parser.add_argument("--verbose", action="store_true", help="print each step")
    given = parser.parse_args()
    end, has_failed = monotonic_us() + given.seconds * 1e6, False
    for seed in itertools.count(given.seed):
        with tempfile.TemporaryDirectory() as directory:
            try:
                peak = live(
                    seed,
                    Path(directory),
                    steps=given.steps,
                    memory_mib=given.memory_mib,
                    nodes=given.nodes,
                    say=lambda line: given.verbose and print(line, flush=True),
                )
                print(f"seed {seed}: passed, with at most {peak} MiB", flush=True)
            except NodeEndedError as error:
                has_failed = True
                print(f"seed {seed}: {error}", flush=True)
        if monotonic_us() >= end:
            sys.exit(has_failed)


if __name__ == "__main__":
    main()
