"""What `Clerk`, `AsyncClerk`, `Redis` and `asyncio.Redis` promise alike, with real nodes.

The client is a parameter. A test in which a node fails lets all four clients meet one failure.
"""

import asyncio
import contextlib
import gc
import os
import signal
import socket
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from tests.client.clients import CLIENTS, all_clients
from tests.integration.lossy_proxy import losing_reply
from tests.integration.test_recover import own_options, run, serving
from tests.support.cluster import SteadyCluster
from tests.support.eventually import HANG_S, eventually

from quorate import ClerkError, NotExecutedError, OutcomeUnknownError, WrongClusterError
from quorate.client.connection.ask import ask
from quorate.protocol.addresses import parse_address

pytestmark = [pytest.mark.processes, pytest.mark.lowest_versions]


@pytest.fixture(params=CLIENTS.values(), ids=CLIENTS)
def connect(request):
    return request.param


def count(clients):
    """Lets each client increment a key of its own; returns the numbers or the exceptions."""

    def outcome(name):
        try:
            return clients[name].increment(name)
        except ClerkError as error:
            return error

    with ThreadPoolExecutor(len(clients)) as threads:
        return list(threads.map(outcome, clients))


def count_after_outage(clients):
    """An idle event loop has not seen its connection end, so the first write may be in doubt."""
    return [
        second if isinstance(first, OutcomeUnknownError) else first
        for first, second in zip(count(clients), count(clients), strict=True)
    ]


# --------------------------------------------------------------------- exactly once


def test_write_with_a_lost_reply_is_executed_once(one_node, connect, key):
    with (
        losing_reply(one_node.address(1), b"INCRBY") as port,
        connect([f"127.0.0.1:{port}"]) as client,
    ):
        assert [client.increment(key), client.increment(key)] == [1, 2]


def test_transaction_with_a_lost_reply_is_executed_once(one_node, connect, key):
    with (
        losing_reply(one_node.address(1), b"RPUSH") as port,
        connect([f"127.0.0.1:{port}"]) as client,
    ):
        assert [client.push_in_transaction(key, value) for value in "ab"] == [1, 2]


def test_write_outlives_the_leader_that_has_executed_it(healed_cluster):
    """The leader is the only node that the clients were given."""
    leader = healed_cluster.leader()
    all_executed = threading.Barrier(len(CLIENTS), lambda: healed_cluster.kill(leader), HANG_S)
    with contextlib.ExitStack() as stack:
        clients, members = {}, [*map(healed_cluster.address, healed_cluster.nodes)]
        for name, kind in CLIENTS.items():
            address = healed_cluster.address(leader)
            proxy = losing_reply(address, b"INCRBY", all_executed.wait, members=members)
            clients[name] = stack.enter_context(kind([f"127.0.0.1:{stack.enter_context(proxy)}"]))
        assert count(clients) == [1] * 4
        assert count(clients) == [2] * 4


# --------------------------------------------------------------------- queues and messages


def test_pop_with_a_lost_reply_gets_its_element(one_node, connect, key):
    with (
        losing_reply(one_node.address(1), b"QUORATE.ATTEMPT") as port,
        connect([f"127.0.0.1:{port}"]) as client,
        one_node.redis(1) as plain,
    ):
        plain.rpush(key, "a", "b")
        assert [client.pop(key), client.pop(key), client.pop(key, 0.01)] == [b"a", b"b", None]


def test_interrupted_pop_puts_its_element_back(one_node, connect, key):
    ended = threading.Event()

    def interrupt():  # asyncio cancels its main task
        signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)
        ended.wait(HANG_S)

    with contextlib.ExitStack() as stack:
        handler = signal.signal(signal.SIGINT, signal.default_int_handler)
        stack.callback(signal.signal, signal.SIGINT, handler)
        port = stack.enter_context(losing_reply(one_node.address(1), b"QUORATE.ATTEMPT", interrupt))
        stack.callback(ended.set)
        client = stack.enter_context(connect([f"127.0.0.1:{port}"]))
        plain = stack.enter_context(one_node.redis(1))
        plain.rpush(key, "a", "b")
        with pytest.raises(KeyboardInterrupt):
            client.pop(key)
        assert plain.lrange(key, 0, -1) == [b"a", b"b"]
        assert client.pop(key) == b"a"


@pytest.mark.parametrize("lost", [b"XADD", b"QUORATE.ATTEMPT"])
def test_stream_with_a_lost_reply_delivers_each_entry_once(one_node, connect, key, lost):
    with (
        losing_reply(one_node.address(1), lost) as port,
        connect([f"127.0.0.1:{port}"]) as client,
        one_node.redis(1) as plain,
    ):
        plain.xgroup_create(key, "g", mkstream=True)
        for value in "ab":
            client.add_entry(key, value)
        assert [client.read_group(key), client.read_group(key)] == [[b"a"], [b"b"]]


def test_message_with_a_lost_reply_is_published_once(one_node, connect, key):
    with (
        losing_reply(one_node.address(1), b"PUBLISH") as port,
        connect([f"127.0.0.1:{port}"]) as client,
    ):
        client.subscribe(key)
        assert [client.publish(key, data) for data in "ab"] == [1, 1]
        assert [client.receive(), client.receive()] == [b"a", b"b"]


def test_waits_and_subscriptions_outlive_their_node(healed_cluster):
    node, other = healed_cluster.leader(), healed_cluster.followers()[0]
    servers = [f"127.0.0.1:{healed_cluster.port(node)}"]
    with contextlib.ExitStack() as stack:
        threads = stack.enter_context(ThreadPoolExecutor(3 * len(CLIENTS)))
        poppers, readers, subscribers = (
            stack.enter_context(all_clients(servers)).values() for _ in range(3)
        )
        plain = stack.enter_context(healed_cluster.redis(other))
        for client in subscribers:
            client.subscribe("news")
        pops = [threads.submit(client.pop, "jobs") for client in poppers]
        reads = [threads.submit(client.read_new_entries, "events") for client in readers]
        # On a busy machine, a client may already have left the node because it was slow.
        watchers = [stack.enter_context(healed_cluster.redis(n)) for n in healed_cluster.nodes]

        def all_wait():  # a client sends `XREAD` itself only when it knows the id for `$`
            commands = [each["cmd"] for watcher in watchers for each in watcher.client_list()]
            return commands.count("xread") == commands.count("quorate.await") == len(CLIENTS)

        eventually(all_wait, "all clients wait")
        healed_cluster.kill(node)
        healed_cluster.leader()
        plain.xadd("events", {"f": "in between"})
        plain.publish("news", "in between")
        plain.rpush("jobs", *"abcd")
        assert sorted(pop.result(HANG_S) for pop in pops) == [b"a", b"b", b"c", b"d"]
        assert [read.result(HANG_S) for read in reads] == [[b"in between"]] * 4
        assert [client.receive() for client in subscribers] == [b"in between"] * 4
        plain.publish("news", "again")
        assert [client.receive() for client in subscribers] == [b"again"] * 4


# --------------------------------------------------------------------- errors


def test_refused_command_raises_and_the_client_goes_on(one_node, connect, key):
    with connect(one_node.servers) as client:
        client.put(key, "many")
        with pytest.raises(client.CommandError, match="not an integer"):
            client.increment(key)
        client.push_in_transaction(f"{key}:list", "a")
        with pytest.raises(client.CommandError, match="WRONGTYPE"):
            client.get(f"{key}:list")
        with pytest.raises(client.CommandError, match="key exceeds maximum allowed size"):
            client.get(b"k" * (64 * 1024 + 1))
        assert client.get(key) == b"many"


def test_write_without_a_node_is_not_executed(connect):
    with socket.socket() as deaf:
        deaf.bind(("127.0.0.1", 0))
        with connect([f"127.0.0.1:{deaf.getsockname()[1]}"], retry_timeout=0.05) as client:
            client.timeout_s = 0.05
            with pytest.raises(NotExecutedError, match="last"):
                client.increment("n")


@pytest.mark.long
def test_clients_warn_until_a_node_serves(tmp_path, caplog):
    def increment(name, second_address):
        with CLIENTS[name]([*cluster.servers, second_address]) as client:
            return client.increment(name)

    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(SteadyCluster.create(tmp_path, nodes=1))
        # Clients with one list of addresses would share one warning.
        deaf = [stack.enter_context(socket.socket()) for _ in CLIENTS]
        for each in deaf:
            each.bind(("127.0.0.1", 0))
        addresses = [f"127.0.0.1:{each.getsockname()[1]}" for each in deaf]
        results = stack.enter_context(ThreadPoolExecutor(4)).map(increment, CLIENTS, addresses)
        eventually(lambda: all(each in caplog.text for each in addresses), "all have warned")
        assert all("connection refused" in line for line in caplog.messages)
        cluster.start()
        assert list(results) == [1, 1, 1, 1]
    assert caplog.text.count("serves again") == 4


# --------------------------------------------------------------------- logins and TLS


@pytest.fixture(scope="module")
def secure(tmp_path_factory):
    with SteadyCluster.create(tmp_path_factory.mktemp("secure"), nodes=1, secure=True) as cluster:
        cluster.start()
        asyncio.run(cluster.wait_until_serving(HANG_S))
        administer(cluster, "ACL SETUSER app on >secret +get +set +incrby ~app:*")
        administer(cluster, "ACL SETUSER counter on >secret +get +incrby ~*")
        yield cluster


@pytest.fixture
def as_app(secure):
    return {"ca": secure.tls_dir / "ca.crt", "username": "app", "password": "secret"}


def administer(cluster, line):
    words = line.encode().split()
    return asyncio.run(ask(cluster.servers[0], *words, timeout_s=HANG_S, access=cluster.access))


def test_user_has_only_its_permissions(secure, connect, as_app):
    value = os.urandom(200_000)  # several records of TLS
    with connect(secure.servers, **as_app) as client:
        for forbidden in (client.get, client.increment):
            with pytest.raises(client.NoPermissionError):
                forbidden("other")
        client.put("app:k", value)
        assert client.get("app:k") == value


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({"username": "app", "password": "secret"}, "only TLS"),
        ({"tls": True}, "not trusted|^Error 1 connecting"),
    ],
    ids=["no_tls", "unknown_authority"],
)
def test_refused_tls_ends_the_call(secure, connect, options, text):
    with connect(secure.servers, **options) as client, pytest.raises(client.TlsError, match=text):
        client.increment("app:n")


def test_waits_and_subscriptions_use_the_login(secure, connect, as_app):
    administer(secure, "ACL SETUSER worker on >secret +blpop +rpush +subscribe +publish ~w:* &w:*")
    with connect(secure.servers, **as_app | {"username": "worker"}) as client:
        with pytest.raises(client.NoPermissionError):
            client.pop("other")
        administer(secure, "RPUSH w:jobs a")
        assert client.pop("w:jobs") == b"a"
        client.subscribe("w:news")
        client.publish("w:news", "b")
        assert client.receive() == b"b"


def test_write_in_an_outage_is_never_executed_and_the_login_is_repeated(secure, as_app):
    options = as_app | {"username": "counter", "retry_timeout": 0.1}
    with all_clients(secure.servers, **options) as clients:
        assert count(clients) == [1] * 4
        secure.kill(1)
        for name, client in clients.items():
            client.timeout_s = 0.1
            for call in (client.get, client.increment):
                with pytest.raises(NotExecutedError):
                    call(name)
            client.timeout_s = HANG_S
        secure.start()
        asyncio.run(secure.wait_until_serving(HANG_S))
        assert count(clients) == [2] * 4


def test_close_ends_the_connections(secure, connect, as_app):
    def is_connected():
        return b"user=app" in administer(secure, "CLIENT LIST")

    with connect(secure.servers, **as_app) as client:
        client.increment("app:n")
        assert is_connected()
        client.close()  # and again at the end
        eventually(lambda: not is_connected(), "the node has no connection of the client")


def test_close_leaves_no_socket_open(secure, connect, as_app):
    """`asyncio.Redis` once left a TLS shutdown behind, which the end of the loop cut off."""
    address = parse_address(secure.servers[0])
    of_other_tests = sockets_to(address)
    with connect(secure.servers, **as_app) as client:
        client.increment("app:n")
        sockets = [each for each in sockets_to(address) if each not in of_other_tests]
    assert sockets
    assert [each for each in sockets if each.fileno() >= 0] == []


def open_sockets():
    sockets = (each for each in gc.get_objects() if issubclass(type(each), socket.socket))
    return {each for each in sockets if each.fileno() >= 0}


def sockets_to(address):
    found = []
    for each in open_sockets():
        with contextlib.suppress(OSError):  # it is not connected
            if each.getpeername() == address:
                found.append(each)
    return found


def test_refused_login_ends_the_call(secure, connect, as_app):
    """The last test with this node, which delays logins after wrong passwords."""
    of_other_tests = open_sockets()
    for login, text in (
        ({"ca": as_app["ca"]}, "(?i)authenticat"),
        (as_app | {"password": "wrong"}, "invalid username-password"),
    ):
        with (
            connect(secure.servers, **login) as client,
            pytest.raises(client.AuthenticationError, match=text),
        ):
            client.increment("app:n")
        assert open_sockets() <= of_other_tests


# --------------------------------------------------------------------- staying with one cluster


@pytest.mark.parametrize(
    "source",
    [
        pytest.param("backup", marks=pytest.mark.long),
        *(pytest.param(s, marks=pytest.mark.soak) for s in ("archive", "directory", "recover")),
    ],
)
def test_clients_follow_a_successor(start_cluster, tmp_path, source):
    archive, backup = tmp_path / "archive", tmp_path / "backup.tar"
    cluster = start_cluster(nodes=1, serve_options=[f"--archive={archive}"])
    with all_clients(cluster.servers) as clients:
        assert count(clients) == [1] * 4
        old = cluster.status(1)
        run("backup", f"--servers={cluster.servers[0]}", backup)
        eventually(
            lambda: cluster.status(1).archive.restorable_index >= old.commit_index,
            "the archive has the writes",
        )
        cluster.kill(1)
        if source == "recover":
            run("recover", "--force-new-cluster", "--cluster-id=new", *own_options(cluster, 1))
        else:
            directory = cluster.local.data_dir(1).rename(tmp_path / "old")
            path = {"backup": backup, "archive": archive, "directory": directory}[source]
            run("restore", path, "--cluster-id=new", *own_options(cluster, 1))
        with serving(cluster, 1):
            (predecessor,) = cluster.status(1).predecessors
            assert (predecessor.cluster_id, predecessor.identity) == (
                old.cluster_id,
                old.cluster_identity,
            )
            assert count_after_outage(clients) == [2] * 4


@pytest.mark.long
def test_cluster_founded_again_under_the_same_name_is_another(start_cluster, tmp_path):
    cluster = start_cluster(nodes=1)
    with all_clients(cluster.servers) as clients:
        assert count(clients) == [1] * 4
        cluster.kill(1)
        cluster.local.data_dir(1).rename(tmp_path / "old")
        member = cluster.local.members[0]
        founding = f"--initialize={cluster.local.cluster_id}"
        with serving(cluster, 1, founding, f"--member=1={member.peer},{member.client}"):
            cluster.status(1)
            errors = count_after_outage(clients)
            assert all(isinstance(error, WrongClusterError) for error in errors), errors
            assert isinstance(errors[2], redis.ConnectionError)
            with all_clients(cluster.servers) as new_clients:
                assert count(new_clients) == [1] * 4
