"""More writes arrive at a node than it can execute."""

from collections import Counter

import pytest
from tests.node.features.test_local_calls import Letters, call
from tests.node.memory_cluster import SECOND, Cluster, encode
from tests.node.slow_entries import outcomes

from quorate.codec.batch import Submission, decode_batch
from quorate.embedded.services import machine_service
from quorate.node.features.local_calls import CallEnding
from quorate.node.in_flight.in_flight import InFlight
from quorate.protocol.overload import OVERLOADED
from quorate.raft.entry import EntryKind

TICKS = 20
"""Per second."""
INCR = ("INCR", "n")
SCRIPT = ("EVAL", "return redis.call('INCR', 'n')", 0)
PATIENT = ("CLIENT", "SETINFO", "LIB-NAME", "ioredis")


class LimitedNode:
    """A single node whose disk stores `capacity` commands per second."""

    def __init__(self, capacity, **options):
        self.cluster = Cluster(1, **options)
        self.server = self.cluster.run_until_led()
        self.cluster.settle()
        self.server.writes_are_stalled = True
        self.capacity = capacity
        self._stored = 0

    def send(self, *commands):
        client = self.server.connect()
        client.send_raw(b"".join(encode(*words) for words in commands))
        return client

    def run(self, seconds, each_tick=list):
        """Returns all items that `each_tick` has returned."""
        started = []
        for _ in range(round(seconds * TICKS)):
            started += each_tick()
            self.cluster.run(SECOND // TICKS)
            if (write := self.server.driver.write) is not None:
                self._stored += self.capacity / TICKS
                if self._stored >= commands_in(write):
                    self._stored = 0
                    self.server.complete_write()
            assert not self.server.node.overview.serving.reason_not_to_serve
        return started

    def offer(self, command, factor, seconds, first=()):
        """Plain writes arrive in pipelines, because that makes the test faster."""
        size = 50 if command is INCR else 1
        clients = round(factor * self.capacity / TICKS / size)
        return self.run(
            seconds, lambda: [self.send(*first, *[command] * size) for _ in range(clients)]
        )

    def ask(self, *words):
        client = self.send(words)
        self.run(0.2)
        return outcomes(client)[0]


def commands_in(write):
    batches = [decode_batch(each.data) for each in write.entries if each.kind is EntryKind.DATA]
    return sum(
        len(each.commands) for batch in batches for each in batch if type(each) is Submission
    )


def count(clients):
    replies = [reply for client in clients for reply in outcomes(client)]
    return Counter(reply if isinstance(reply, str) else "OK" for reply in replies)


@pytest.fixture(params=[INCR, SCRIPT], ids=["plain", "script"])
def command(request):
    return request.param


@pytest.fixture
def node(command):
    node = LimitedNode(1000 if command is INCR else 100)
    node.run(2, lambda: [node.send(command)])
    node.run(0.5)
    assert node.ask("DEL", "n") == 1
    return node


def test_every_write_is_answered_and_no_rejected_write_is_executed():
    node = LimitedNode(200)
    node.run(1, lambda: [node.send(INCR)])
    assert node.ask("DEL", "n") == 1
    clients = node.offer(INCR, 5, 3)
    node.run(5)
    counts = count(clients)
    assert counts["OK"] + counts["NOTEXECUTED"] + counts["UNKNOWN"] == 50 * len(clients)
    assert counts["OK"] > 0 < counts["NOTEXECUTED"]
    assert 0 <= int(node.ask("GET", "n")) - counts["OK"] <= counts["UNKNOWN"]


@pytest.mark.long
def test_executed_writes_are_acknowledged_and_the_others_rejected(node, command):
    """All plain writes went into the log and got `UNKNOWN`. Scripts waited without a limit."""
    clients = node.offer(command, 4, 4) + node.offer(command, 1, 3)
    node.run(4)
    counts = count(clients)
    assert counts["OK"] > 7 * node.capacity
    assert counts["UNKNOWN"] < counts["OK"] / 10
    assert 0 <= int(node.ask("GET", "n")) - counts["OK"] <= counts["UNKNOWN"]
    assert node.server.node.meter.refusals.overload_total == counts["NOTEXECUTED"] > 0


@pytest.mark.long
def test_writes_that_must_not_be_rejected_are_executed_behind_a_long_queue(node, command):
    def write(key, value="1"):
        return ("SET", key, value) if command is INCR else (*SCRIPT, value)

    patient = node.offer(command, 5, 1.2, [PATIENT])
    node.send(("CLIENT", "REPLY", "OFF"), write("muted"))
    node.send(write("job", '{"jid":"a"}'))
    rejected = node.send(write("other"), ("GET", "n"))
    patient += node.run(8, lambda: [node.send(PATIENT, command)])
    node.run(2)
    assert [*map(str, rejected.take_replies())] == [
        f"NOTEXECUTED {OVERLOADED}",
        f"UNAVAILABLE {OVERLOADED}",
    ]
    counts = count(patient)
    assert set(counts) == {"OK"}
    executed = int(node.ask("GET", "n")) + node.ask("EXISTS", "muted", "job", "other")
    assert executed == counts["OK"] - len(patient) + 2


@pytest.mark.long
@pytest.mark.parametrize("command", [INCR])
def test_own_write_is_executed_behind_a_long_queue(node, command):
    node.offer(command, 5, 1.2, [PATIENT])
    in_flight = node.server.node.parts.get(InFlight)
    slot = in_flight.add_own(in_flight.own_session.queued[0].commands[0], node.cluster.now)
    node.run(7)
    assert slot.reply == b":6001\r\n"


@pytest.mark.long
@pytest.mark.parametrize("command", [INCR])
def test_read_is_rejected_with_the_write_that_it_runs_with(node, command):
    node.offer(command, 5, 0.5)
    client = node.send(("SET", "a", 1), ("GET", "n"), ("SET", "a", 2))
    node.offer(command, 5, 2, [PATIENT])
    node.offer(command, 1, 4)
    assert outcomes(client) == [b"OK", "UNAVAILABLE", "NOTEXECUTED"]


@pytest.mark.long
@pytest.mark.parametrize("command", [INCR])
def test_read_names_the_overload_if_its_write_is_rejected_before_its_deadline(node, command):
    node.offer(command, 5, 2)
    client = node.send(("SET", "a", 1), ("GET", "n"), ("SET", "a", 2))
    node.offer(command, 5, 2)
    node.offer(command, 1, 4)
    assert str(client.take_replies()[1]) == f"UNAVAILABLE {OVERLOADED}"


@pytest.mark.long
def test_lease_renewal_does_not_wait_behind_the_queue(node, command):
    session, renewal = node.ask("QUORATE.SESSION"), ("EVAL", "return 7", 0)
    node.ask(*renewal)
    node.offer(command, 5, 1.2, [PATIENT])
    client = node.send(("ONCE", session, 1, 0, *renewal))
    node.run(2)
    assert outcomes(client) == [7]


@pytest.mark.long
def test_burst_and_stall_cause_no_error(node, command):
    clients = node.offer(command, 10, 0.2)
    node.run(3)
    clients += node.offer(command, 2, 0.5)
    node.cluster.run(3 * SECOND // 2)
    clients += node.offer(command, 1, 1)
    node.run(3)
    assert set(count(clients)) == {"OK"}


@pytest.mark.long
def test_fewer_scripts_are_in_flight_on_a_very_slow_node():
    """A full lane took longer than the command timeout, so each script got `UNKNOWN`."""
    node = LimitedNode(20)
    node.offer(SCRIPT, 1, 3)
    assert set(count(node.offer(SCRIPT, 3, 8))) == {"OK", "NOTEXECUTED"}


@pytest.mark.long
def test_embedded_call_is_rejected_only_if_it_has_a_timeout():
    node = LimitedNode(100, service=machine_service(Letters))
    node.run(0.5, lambda: [call(node.server, b"")])
    timed = []

    def each_tick():
        now = node.cluster.now
        for _ in range(15):
            timed.append(call(node.server, b"t"))
            timed[-1].set_timeout(2, now)
        for each in timed:
            if each.deadline <= now:
                node.server.node.local.withdraw(each)
        return [call(node.server, b"p")]

    patient = node.run(6, each_tick)
    node.run(8)
    endings = Counter(each.ending for each in timed)
    assert set(endings) == {CallEnding.ANSWERED, CallEnding.NOT_EXECUTED}
    assert OVERLOADED in {each.refusal for each in timed}
    assert Counter(patient[-1].result.decode()) == {"p": 120, "t": endings[CallEnding.ANSWERED]}


@pytest.fixture
def mixed_node():
    """A node for a flood of plain writes, which also knows that the script is quick."""
    node = LimitedNode(1000)
    node.run(2, lambda: [node.send(SCRIPT)])
    node.run(0.7)
    return node


@pytest.mark.long
def test_one_timeout_rejects_neither_patient_clients_nor_a_job(mixed_node):
    """The timeout counted as an outage, which fails everything that has waited as long."""
    node = mixed_node
    node.offer(INCR, 5, 0.75, [PATIENT])
    late = node.send(SCRIPT, ("GET", "n"), ("SET", "job", '{"jid":"a"}'))
    patient = [node.send(PATIENT, SCRIPT) for _ in range(100)]
    node.run(8)
    assert outcomes(late) == ["UNKNOWN", "UNAVAILABLE", b"OK"]
    assert set(count(patient)) == {"OK"}


@pytest.mark.long
def test_lease_renewal_does_not_wait_for_scripts_that_wait_behind_the_queue(mixed_node):
    node = mixed_node
    session = node.ask("QUORATE.SESSION")
    node.offer(INCR, 5, 1.2, [PATIENT])
    node.run(0.1, lambda: [node.send(PATIENT, SCRIPT) for _ in range(40)])
    client = node.send(("ONCE", session, 1, 0, *SCRIPT))
    node.run(2)
    assert count([client]) == {"OK": 1}


@pytest.mark.long
@pytest.mark.parametrize("command", [SCRIPT])
def test_outage_is_not_mistaken_for_overload(node, command):
    """Timeouts counted as slow answers, so the node reported overload while its disk hung."""
    node.capacity = 0
    node.run(14, lambda: [node.send(command) for _ in range(3)])
    assert node.server.node.meter.refusals.overload_total == 0


@pytest.mark.long
@pytest.mark.parametrize("command", [SCRIPT])
def test_burst_starts_no_script_just_before_its_client_resends_it(node, command):
    redis_py = ("CLIENT", "SETINFO", "LIB-NAME", "redis-py")
    clients = [node.send(redis_py, command) for _ in range(700)]
    node.run(5)
    acknowledged = count(clients)["OK"] - len(clients)
    for client in clients:
        client.close()
    node.run(2)
    assert int(node.ask("GET", "n")) == acknowledged > 200


def announce(library, version):
    return [
        ("CLIENT", "SETINFO", "LIB-NAME", library),
        ("CLIENT", "SETINFO", "LIB-VER", version),
    ]


@pytest.mark.long
@pytest.mark.parametrize(
    "first",
    [[], announce("redis-py", "7.4.0"), announce("redis-py", "8.2.0")],
    ids=["unnamed", "redis-py 7", "redis-py 8"],
)
@pytest.mark.parametrize("is_behind_patient_clients", [False, True])
def test_client_that_may_resend_is_answered_before_it_would(
    node, command, first, is_behind_patient_clients
):
    """The scripts of redis-py 7 waited without a limit, although it may resend them."""
    node.offer(command, 8 if is_behind_patient_clients else 2, 1, [PATIENT])
    clients = node.offer(command, 8, 1, first)
    node.run(4)
    counts = count(clients)
    assert counts.total() == 8 * node.capacity + len(first) * len(clients)
    assert counts["NOTEXECUTED"] > 0


@pytest.mark.long
@pytest.mark.parametrize("command", [SCRIPT])
@pytest.mark.parametrize(("size", "stall_s"), [(250, 0), (128, 2), (128, 2.3)])
def test_burst_of_scripts_that_fits_the_timeout_causes_no_doubt(node, command, size, stall_s):
    """A script that left its lane late kept its timeout, and got `UNKNOWN` a moment later."""
    clients = [node.send(command) for _ in range(size)]
    node.cluster.run(round(stall_s * SECOND))
    node.run(5)
    assert set(count(clients)) <= ({"OK", "NOTEXECUTED"} if stall_s > 2 else {"OK"})


@pytest.mark.long
def test_client_that_never_resends_waits_for_its_own_timeout(node, command):
    """Lettuce waits for a minute. Its plain writes were rejected after 3 s, unlike its scripts."""
    lettuce = announce("Lettuce", "7.7")
    clients = node.offer(command, 3, 3, lettuce)
    node.run(8)
    assert set(count(clients)) == {"OK"}


@pytest.mark.long
@pytest.mark.parametrize("command", [SCRIPT])
def test_client_that_never_resends_is_rejected_before_its_own_timeout(node, command):
    node.capacity = 40
    for _ in range(2400):
        node.send(PATIENT, command)
    client = node.send(("CLIENT", "SETINFO", "LIB-NAME", "Lettuce"), command)
    node.run(50)
    assert outcomes(client) == [b"OK"]
    node.run(5)
    assert outcomes(client) == ["NOTEXECUTED"]
