"""A cluster in memory with the steps that tests of blocking commands share."""

from tests.node.memory_cluster import Cluster

from quorate.raft.messages import ForwardAnswer

MS = 1000


class QueueCluster(Cluster):
    """Three nodes that have a leader. Commands are given as one string."""

    def __init__(self, **options):
        super().__init__(**options)
        self.run_until_led()
        self.follower, self.other = (each for each in self.up if each is not self.leader)
        self._client = self.leader.connect()
        self.run(5 * MS)

    def send(self, server, *commands):
        """Returns a new client that has sent these commands."""
        client = server.connect()
        client.send_raw("".join(f"{command}\r\n" for command in commands).encode())
        self.settle()
        return client

    def call(self, command, server=None):
        """Returns the reply to a command, after the followers have learnt of its commit."""
        client = self._client if server is None else server.connect()
        client.send_raw(f"{command}\r\n".encode())
        self.run(5 * MS)
        (reply,) = client.take_replies()
        return reply

    def info(self, server, name):
        lines = self.call("INFO clients stats", server).decode().split()
        return next(int(line.partition(":")[2]) for line in lines if line.startswith(f"{name}:"))

    def attempts(self):
        return sum(self.info(server, "blocked_attempts") for server in self.up)

    def with_attempts_in_flight(self, waits, push):
        """Returns waiters of the follower whose attempts are executed, but not yet answered."""
        self.send(self.follower, "BLPOP first 0")
        self.call("RPUSH first opens-the-session")
        clients = [self.send(self.follower, wait) for wait in waits]
        self.holds = lambda packet: isinstance(packet.message, ForwardAnswer)
        self.call(push)
        assert self.held
        return clients
