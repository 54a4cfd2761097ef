import pytest


@pytest.fixture
def call(cluster):
    """Sends a command, and returns all that its client has received by the time all is quiet."""

    def call(client, *words):
        client.send(*words)
        cluster.run(5_000)
        return client.take_replies()

    return call


@pytest.fixture
def subscribe(call):
    """Returns a new client of a node that has subscribed to a channel."""

    def subscribe(server, channel=b"news"):
        client = server.connect()
        assert call(client, "SUBSCRIBE", channel) == [[b"subscribe", channel, 1]]
        return client

    return subscribe
