"""Commands that change the meaning of later ones: a refusal never misdirects a later command.

Programs send such a command in one pipeline with the commands after it, and so do these tests.
"""

import pytest

NO_DATABASE = (
    b"-ERR no database is selected: there are databases 0 to 15, and another one was asked for. Go "
    b"on with SELECT 0 or RESET\r\n"
)
NOTHING = b"$-1\r\n"


@pytest.fixture(params=["leader", "follower"])
def client(request, cluster):
    node = cluster.leader if request.param == "leader" else cluster.followers[0]
    return node.connect()


def ask(cluster, client, *lines):
    """The replies to all of these, sent at once."""
    client.send_raw("".join(f"{line}\r\n" for line in lines).encode())
    cluster.settle()
    return client.take()


# ---------------------------------------------------------------------- transactions


@pytest.mark.long
def test_empty_transaction(cluster, client):
    assert ask(cluster, client, "MULTI", "EXEC", "PING") == b"+OK\r\n*0\r\n+PONG\r\n"


def test_transaction_belongs_to_connection(cluster, client):
    other = cluster.leader.connect()
    assert ask(cluster, client, "MULTI") == b"+OK\r\n"
    assert ask(cluster, other, "SET k v") == b"+OK\r\n"


def test_quit_in_transaction(cluster, client):
    assert ask(cluster, client, "MULTI", "QUIT", "SET k v") == b"+OK\r\n+OK\r\n"
    assert client.is_closed


# ---------------------------------------------------------------------- databases


def test_what_follows_unknown_database_is_refused(cluster, client):
    replies = ask(cluster, client, "SET k v", "SELECT 16", "SET k w", "GET k", "PING", "SELECT 0")
    refused = b"-ERR DB index is out of range\r\n" + 2 * NO_DATABASE
    assert replies == b"+OK\r\n" + refused + b"+PONG\r\n+OK\r\n"
    assert ask(cluster, client, "GET k") == b"$1\r\nv\r\n"


def test_wrong_number_of_arguments_comes_first(cluster, client):
    refused = ask(cluster, client, "SELECT 16", "GET", "SET k v w", "GET k")
    wrong = b"-ERR wrong number of arguments for 'get' command\r\n"
    assert refused == b"-ERR DB index is out of range\r\n" + wrong + 2 * NO_DATABASE


def test_call_needs_a_database(cluster, client):
    assert ask(cluster, client, "QUORATE.SESSION").startswith(b":")
    refused = ask(cluster, client, "SELECT 16", "ONCE 1 1 0 SET k v", "SELECT 0", "GET k")
    assert refused == b"-ERR DB index is out of range\r\n" + NO_DATABASE + b"+OK\r\n" + NOTHING


# ---------------------------------------------------------------------- replies


@pytest.mark.long
def test_a_client_may_want_no_replies(cluster, client):
    lines = ["APPEND k a", "CLIENT REPLY OFF", "APPEND k b", "GET k", "NOSUCH", "PING", "SET l"]
    assert ask(cluster, client, *lines) == b":1\r\n"
    assert ask(cluster, client, "APPEND k c", "CLIENT REPLY SKIP", "PING") == b""
    assert ask(cluster, client, "CLIENT REPLY ON", "GET k") == b"+OK\r\n$3\r\nabc\r\n"


@pytest.mark.long
@pytest.mark.parametrize("skipped", ["PING", "SET k w", "GET k", "NOSUCH", "CLIENT REPLY SKIP"])
def test_client_reply_skip(cluster, client, skipped):
    replies = ask(cluster, client, "SET k v", "CLIENT REPLY SKIP", skipped, "SET l v", "STRLEN k")
    is_skipped_again = skipped == "CLIENT REPLY SKIP"
    assert replies == b"+OK\r\n" + (b"" if is_skipped_again else b"+OK\r\n") + b":1\r\n"


# ---------------------------------------------------------------------- RESET


@pytest.mark.long
@pytest.mark.parametrize(
    "state", ["MULTI", "SELECT 16", "CLIENT REPLY OFF", "CLIENT SETNAME me", "HELLO 3"]
)
def test_reset_ends_what_was_set(cluster, client, state):
    ask(cluster, client, state)
    assert ask(cluster, client, "RESET", "SET k v") == b"+RESET\r\n+OK\r\n"
    assert ask(cluster, client, "CLIENT GETNAME", "GET nothing") == 2 * NOTHING
