"""4. etcd-io/etcd#20418 ("Stale reads caused by process pausing"), fixed by pull request 21399.

A follower asked the leader for a read index, and asked again under the same id when no answer came.
The leader was paused, with the second request and old confirmations in its queue. Meanwhile another
leader was elected, and wrote. When the old leader ran again, it counted the old confirmations for
the second request and answered with an old read index: a read that had begun after the write was
stale.

Here each request has an id of its own, a round of confirmations counts only answers to messages
that were sent after it began, and a leader that was paused steps down before it handles its queue.

The test stops a leader with such messages in its queue, and lets it run again at many points after
the election of the next one, of which it has not heard, and which is slow to answer. Its clock went
on meanwhile, so that it can notice the pause, or stood still.
"""

import pytest
from tests.simulated_clusters.cluster import MS, SECOND, settings, started

from quorate.protocol.replies import ErrorReply
from quorate.raft.settings import Settings
from quorate.simulator.machines.network import links_between

pytestmark = pytest.mark.long

SHORT_TIMEOUTS = Settings(
    election_timeout_us=100 * MS, heartbeat_interval_us=20 * MS, append_timeout_us=30 * MS
)
DELAY = 40 * MS
"""The delay of messages between the followers, and so of the next leader's answers."""
QUEUED = 80 * MS
"""For how long messages still reach the stopped leader."""
LONG = 2 * SECOND


class User:
    """Reads without waiting for replies, and appends when its last append has ended."""

    def __init__(self, client):
        self.reads = []
        self.appends = []
        self._client = client

    def read(self):
        self.reads.append(self._client.send("GET", "k"))

    def append(self):
        if not self.appends or self.appends[-1].is_answered:
            self.appends.append(self._client.send("APPEND", "k", "x"))


class Load:
    """A cluster of three, with a reader at each server and a writer at each follower."""

    def __init__(self, seed):
        self.cluster = started(seed=seed, settings=settings(raft=SHORT_TIMEOUTS))
        self.leader = self.cluster.leader
        one, other = self.cluster.followers
        self.cluster.network.slow_down(links_between({one.id}, {other.id}), DELAY)
        # On separate connections: a read waits for the writes of its own connection.
        self._readers = [User(self.cluster.client(s)) for s in self.cluster.servers.values()]
        self._writers = [User(self.cluster.client(server)) for server in (one, other)]
        self.run(50 * MS)

    @property
    def has_new_leader(self):
        leader = self.cluster.leader
        return leader is not self.leader and leader.node.raft.has_committed_in_term

    def run(self, duration_us):
        end = self.cluster.now + duration_us
        while self.cluster.now < end:
            for writer in self._writers:
                writer.append()
            for reader in self._readers:
                reader.read()
            self.cluster.run(min(8 * MS, end - self.cluster.now))

    def stop_leader(self, duration_us, *, clock_goes_on):
        """Stops the leader; after `QUEUED` it cannot hear of the next one."""
        if clock_goes_on:
            self.leader.pause(duration_us)
        else:
            self.leader.suspend(duration_us)
        self.run(QUEUED)
        self.cluster.network.cut((server.id, self.leader.id) for server in self.cluster.followers)

    def check(self):
        """Checks that every read was answered, and that none was stale."""
        self.cluster.network.heal()
        self.cluster.run(SECOND)
        lengths = [
            (append.ended, append.reply)
            for writer in self._writers
            for append in writer.appends
            if isinstance(append.reply, int)
        ]
        for read in (read for reader in self._readers for read in reader.reads):
            assert read.is_answered
            if isinstance(read.reply, ErrorReply):
                continue
            least = max((length for ended, length in lengths if ended < read.begun), default=0)
            seen = len(read.reply or b"")
            assert seen >= least, f"a stale read: {seen}, though {least} was acknowledged before"


def measure_election(seed, *, clock_goes_on):
    """Returns how long the leader has to be stopped until another one has committed an entry."""
    load = Load(seed)
    begun = load.cluster.now
    load.stop_leader(LONG, clock_goes_on=clock_goes_on)
    while not load.has_new_leader:
        assert load.cluster.now < begun + LONG
        load.run(5 * MS)
    return load.cluster.now - begun


@pytest.mark.parametrize("clock_goes_on", [True, False])
def test_paused_leader_serves_no_stale_read(clock_goes_on):
    for seed, later in enumerate(range(0, 4 * DELAY, 20 * MS), start=1):
        load = Load(seed)
        duration = measure_election(seed, clock_goes_on=clock_goes_on) + later
        load.stop_leader(duration, clock_goes_on=clock_goes_on)
        load.run(duration - QUEUED + 2 * DELAY)
        load.check()
