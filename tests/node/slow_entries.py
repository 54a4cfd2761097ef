"""A cluster in which an entry takes as much virtual time on each node as a test says."""

from tests.node.memory_cluster import SECOND, Cluster, encode

from quorate.slices import end_slice

SCRIPT = "for i = 1, 200000 do end return redis.call('INCR', KEYS[1])"
LONG = ("EVAL", SCRIPT, 1, "long")
STEP_US = 100_000


class SlowCluster(Cluster):
    """Is its own `SliceTimer`: it pauses the next entry that reaches a pause point."""

    def __init__(self, **options):
        self.durations = {}
        """The seconds that the next such entry takes, by server."""
        super().__init__(timer=self, **options)
        self.run_until_led()
        self.run(SECOND // 5)

    def begin(self):
        pass

    def is_over(self, **_):
        for server in self.durations:
            if server.node.state.is_entry_open and not server.node.replica.tasks.is_busy:
                until = self.now + self.durations.pop(server) * SECOND
                while self.now < until:
                    end_slice()
                break
        return False

    def wait(self, seconds):
        """Lets time pass. Unlike `run`, it does not expect the nodes to come to rest."""
        for _ in range(round(seconds * SECOND / STEP_US)):
            for step_us in (STEP_US, 0, 0, 0, 0):
                self.step(step_us)

    def client(self, server, *commands):
        """Returns a new client that has sent a pipeline."""
        client = server.connect()
        client.send_raw(b"".join(encode(*words) for words in commands))
        return client

    def ask(self, server, *words):
        client = self.client(server, words)
        self.wait(0.3)
        return client.take_replies()[0]

    def slow_down(self, *seconds):
        """Sets the time of the next long entry: for all, or for the leader and each follower."""
        self.durations = dict(zip((self.leader, *self.followers), seconds * 3, strict=False))

    def stall(self, *seconds):
        """Begins a long entry; the arguments are those of `slow_down`."""
        self.slow_down(*seconds)
        self.client(self.leader, LONG)
        self.wait(0.4)
        assert not self.durations


def outcomes(client):
    """Returns the client's new replies, with the code in place of each error."""
    replies = client.take_replies()
    return [str(each).split()[0] if isinstance(each, Exception) else each for each in replies]
