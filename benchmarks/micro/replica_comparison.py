"""Measures what it costs to compare replicas, in processor time.

    python -m benchmarks.replica_comparison [--keys 1000000]

Checksums: batches of `SET` run through three nodes in this process (`benchmarks.turn_cost`).
    Each
batch is paired with the checksum of its entry, computed once more, and with the reports that a node
exchanges in that time at full speed. The share is an upper bound: a real node also spends time in
the kernel. Digests: a whole round's work on one node, beside the encoding of a snapshot.
"""

import argparse
import itertools
import statistics
import time

from benchmarks.micro.turn_cost import BATCHES, NODES, Cluster, Server, command

from quorate.codec.batch import Submission, SubmissionOutcomes, decode_batch
from quorate.codec.peer import decode_message, encode_message
from quorate.compilation import BUILD
from quorate.kv.data.settings import DEFAULT_SETTINGS
from quorate.kv.formats.contents import KeyspaceHash
from quorate.kv.formats.entries import OK_REPLY, LoggedCommand, encode_request
from quorate.kv.machine import KeyValueMachine
from quorate.node.cluster.comparison import REPORT_INTERVAL_US
from quorate.replica.comparison.checksums import Window, checksum_of
from quorate.replica.comparison.digester import digest_in_steps
from quorate.replica.replicated_state import ReplicatedState
from quorate.replica.sessions import SessionTable
from quorate.replica.settings import SessionLimits
from quorate.runtime.clock import monotonic_us
from quorate.wire.announcement import LEVELS

PAIRS = 300
MEMBERS_PER_COMMAND = 1_000


def checksum_s(server: Server, window: Window) -> float:
    """Returns the time that the checksum of a node's last entry takes."""
    entry = server.node.raft.entry_at(server.node.state.last_applied)
    results = tuple(
        SubmissionOutcomes((OK_REPLY,) * len(operation.commands))
        for operation in decode_batch(entry.data)
        if isinstance(operation, Submission)
    )
    begun = time.perf_counter()
    window.add(entry.index, checksum_of(entry, results, 0))
    return time.perf_counter() - begun


def reports_s(servers: dict[int, Server]) -> float:
    """Returns the time that one node needs to send, receive and compare its reports once."""
    begun, now = time.perf_counter(), monotonic_us()
    for node, server in servers.items():
        server.node.comparer.advance(now)
        for envelope in server.node.comparer.take_messages(now, is_quarantined=False):
            message = decode_message(encode_message(envelope.message))
            servers[envelope.to].node.replica.receive(node, message, now)
    return (time.perf_counter() - begun) / len(servers)


def measure_checksums(connections: int, pipeline: int) -> str:
    """Returns a line of the table."""
    cluster, window = Cluster(connections), Window()
    for node, server in cluster.servers.items():
        for other in set(NODES) - {node}:
            server.node.comparer.announced(other, takes_reports=True)
    samples = []
    for _ in range(PAIRS):
        leader_s, _ = cluster.execute(command("SET") * pipeline, pipeline)
        samples.append((leader_s, checksum_s(cluster.leader, window), reports_s(cluster.servers)))
    batch_s, entry_s, report_s = map(statistics.median, zip(*samples, strict=True))
    share = entry_s / batch_s + report_s / (REPORT_INTERVAL_US / 1e6)
    return f"{batch_s * 1e6:9.0f} {entry_s * 1e6:12.2f} {report_s * 1e6:11.0f} {share:8.2%}"


def measure_digest(first_words: list[bytes], count: int) -> str:
    """Returns a line of the table, for data made by this command with further pairs of words."""
    machine = KeyValueMachine()
    state = ReplicatedState(machine, SessionTable(SessionLimits()))
    for start in range(0, count, MEMBERS_PER_COMMAND):
        machine.enter(index=start + 1, date_ms=1, level=LEVELS.highest)
        numbers = range(start, start + MEMBERS_PER_COMMAND)
        pairs = [word for number in numbers for word in (b"key:%012d" % number, b"%064d" % number)]
        machine.apply(encode_request(LoggedCommand(0, "", [*first_words, *pairs])))
    begun = time.process_time()
    for _ in state.snapshot():
        pass
    snapshot_s = time.process_time() - begun
    times = [time.process_time()]
    times += [time.process_time() for _ in digest_in_steps(state.snapshot(), KeyspaceHash())]
    digest_s = times[-1] - times[0]
    longest_s = max(after - before for before, after in itertools.pairwise(times))
    share = digest_s / DEFAULT_SETTINGS.compare_period_s
    return f"{snapshot_s:11.2f} {digest_s:9.2f} {longest_s * 1e3:16.1f} {share:15.3%}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--keys", type=int, default=1_000_000)
    keys = parser.parse_args().keys
    print(f"checksums at the leader, {BUILD}\nbatch     batch µs  checksum µs  reports µs    share")
    for name, (connections, pipeline) in BATCHES.items():
        print(f"{name:8} {measure_checksums(connections, pipeline)}")
    print(f"\n{f'digest of {keys:,}':21}  snapshot s  digest s  longest step ms  share of 1 hour")
    print(f"{'keys':21} {measure_digest([b'MSET'], keys)}")
    print(f"{'fields of one hash':21} {measure_digest([b'HSET', b'hash'], keys)}")


if __name__ == "__main__":
    main()
