"""The commands of the migration guide move a Redis with Sentinel to a TLS cluster, and back."""

import contextlib
import os
import re
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from tests.integration.migration.guide_site import (
    MASTER,
    NODES,
    PROXY,
    REPLICA,
    SENTINEL,
    Site,
    printed_blocks,
)
from tests.support.eventually import HANG_S, eventually
from tests.support.running import Lines
from tests.transfer.contents import keys_of_server, replicated_part
from tests.transfer.sample_data import DATABASES, fill
from tests.transfer.test_rdb_of_servers import BUILD

pytestmark = [pytest.mark.processes, pytest.mark.soak]

SHOP = {"username": "shop", "password": "of-shop"}
SENTINEL_LOGIN = {"password": "of-sentinel"}


class Shop:
    """An application that finds its master through Sentinel, and must never see an error."""

    def __init__(self):
        self._orders = 0
        self._work = None

    @contextlib.contextmanager
    def running(self, port, sentinel_login):
        patience = {"socket_timeout": HANG_S}
        sentinel = redis.Sentinel([("127.0.0.1", port)], sentinel_kwargs=sentinel_login | patience)
        stop = threading.Event()
        with (
            sentinel.sentinels[0],
            sentinel.master_for("mymaster", **SHOP, **patience) as store,
            ThreadPoolExecutor() as pool,
        ):
            eventually(lambda: answer(store.ping), "the application finds its master")
            self._check_settings(store)
            self._work = pool.submit(self._sell, store, stop)
            try:
                self.wait_for_orders()
                yield
                self.wait_for_orders()
            finally:
                stop.set()
            self._work.result()

    def wait_for_orders(self):
        goal = self._orders + 20
        eventually(lambda: self._orders >= goal or self._work.done(), "orders arrive")

    def _check_settings(self, store):
        with pytest.raises(redis.exceptions.NoPermissionError):
            store.get("bitmap")
        with store.pubsub() as events:
            events.subscribe("__keyevent@0__:expired")
            assert events.get_message(timeout=HANG_S)["type"] == "subscribe"
            store.set("shop:offer", 1, px=1)
            assert events.get_message(timeout=HANG_S)["data"] == b"shop:offer"

    def _sell(self, store, stop):
        while not stop.wait(0.01):
            order = self._orders + 1
            sale = store.pipeline().incr("shop:count").rpush("shop:orders", order)
            sale.set(f"shop:session:{order}", order, ex=3600).xadd("shop:jobs", {"order": order})
            assert sale.execute()[:2] == [order, order], "a write was lost or duplicated"
            assert store.xreadgroup("packers", "ann", {"shop:jobs": ">"})
            self._orders = order


def answer(ask, *arguments):
    """Returns a server's reply; None while the server is starting."""
    with contextlib.suppress(redis.RedisError):
        return ask(*arguments)


def connect(site, address, password="of-redis", kind=redis.Connection, **options):
    """Returns a function that executes a command, and gives the reply as RESP2 has it."""
    connection = kind(
        host="127.0.0.1",
        port=site.ports[address],
        password=password,
        protocol=2,
        socket_timeout=HANG_S,
        **options,
    )
    site.callback(connection.disconnect)

    def execute(*words):
        connection.send_command(*words)
        return connection.read_response()

    return execute


def wait_for_replication(site):
    replica = connect(site, REPLICA)
    eventually(lambda: b"link_status:up" in (answer(replica, "INFO") or b""), "the replica syncs")
    master = connect(site, MASTER)
    eventually(lambda: b"state=online" in master("INFO"), "the replica is online")
    return master, replica


def start_redis(site, appendonly):
    """Starts a master with data of all types, a replica and a Sentinel."""
    master_address = f"127.0.0.1 {site.ports[MASTER]}"
    site.write("redis-password", "of-redis\n")
    for machine, address in (("master", MASTER), ("replica", REPLICA)):
        configuration = f"""
            bind 127.0.0.1
            port {site.ports[address]}
            dir {site.directory / machine}
            appendonly {appendonly}
            requirepass of-redis
            masterauth of-redis
            user shop on >of-shop ~shop:* &__keyevent@0__:* +@all -@dangerous
            maxmemory 100mb
            maxmemory-policy volatile-lru
            notify-keyspace-events Ex
            repl-diskless-sync-delay 0
            {f"replicaof {master_address}" if address == REPLICA else ""}
        """
        site.write(f"{machine}/conf", configuration)
    configuration = f"""
        bind 127.0.0.1
        port {site.ports[SENTINEL]}
        requirepass of-sentinel
        sentinel monitor mymaster {master_address} 1
        sentinel auth-pass mymaster of-redis
    """
    site.write("sentinel/conf", configuration)
    site.run("# on each Redis machine\nsystemctl enable --now redis-server")
    master, _ = wait_for_replication(site)
    site.run("# on each Sentinel machine\nsystemctl enable --now redis-sentinel")
    fill(master)
    master("XGROUP", "CREATE", "shop:jobs", "packers", 0, "MKSTREAM")
    return master


def start_cluster(site):
    """Follows the pages that the guide links to, and returns a connection to a node."""
    site.run(printed_blocks("security/tls.md")[0])
    serve = printed_blocks("deploy/nodes.md")[0]
    for number in (1, 2, 3):
        site.start(f"node-{number}", serve.replace("--id 1", f"--id {number}"))
    tls = site.directory / "tls"
    password = (tls / "admin-password").read_text().strip()
    nodes = [
        connect(site, at, password, redis.SSLConnection, ssl_ca_certs=tls / "ca.crt")
        for at in NODES
    ]
    eventually(lambda: all(answer(node, "DBSIZE") == 0 for node in nodes), "the nodes serve")
    return nodes[0]


def as_replicated(keys):
    """Leaves out what Redis does not replicate about the stream that the application reads."""
    return keys | {(0, b"shop:jobs"): replicated_part(keys[0, b"shop:jobs"].value)}


def move_in(site, guide, shop, master):
    """Follows the guide from the check to the cutover, and returns a connection to a node."""
    keyboard, terminal = os.openpty()
    site.callback(os.close, keyboard)
    site.callback(os.close, terminal)
    with shop.running(site.ports[SENTINEL], SENTINEL_LOGIN):
        site.run(guide("--check"))
        node = start_cluster(site)
        site.run(guide("quorate status"))
        site.start("application", guide("quorate proxy"))
        assert site.run(guide("repl-backlog-size")) == "OK\n"
        importing = site.start("desk", guide("import"), stdin=terminal, stdout=subprocess.PIPE)
        output = Lines(importing.stdout)
        output.wait_for("caught up")
    os.write(keyboard, b"\n")
    assert importing.wait(HANG_S) == 0
    theirs, ours = (as_replicated(keys_of_server(each, DATABASES)) for each in (master, node))
    assert ours == theirs
    site.run(guide("disable --now redis-sentinel"))
    site.run(guide("disable --now redis-server"))
    return node


def move_back(site, guide, server, appendonly):
    """Follows the guide's rollback, and returns connections to the master and the replica."""
    before = site.run(guide("quorate export").replace("redis-7.4", server))
    site.run(guide("dump.rdb"))
    only_with_appendonly = guide("appendonly.aof")
    if appendonly == "yes":
        site.run(only_with_appendonly)
    site.run(guide("enable --now redis-server"))
    servers = wait_for_replication(site)
    after = site.run(guide("INFO keyspace"))
    counts = re.compile(r"db\d+:keys=\d+,expires=\d+")
    assert counts.findall(after) == counts.findall(before) != []
    site.run(guide("enable --now redis-sentinel"))
    return servers


@pytest.mark.parametrize(
    ("server", "appendonly"), [("redis-7.4", "yes"), ("redis-7.4", "no"), ("valkey-9.1", "yes")]
)
def test_there_and_back_again(tmp_path, server, appendonly):
    programs = BUILD / server.split("-")[0] / "bin"
    if not programs.exists():
        pytest.skip(f"needs {programs}")
    _examples, _deleted_keys, *way_back = printed_blocks("export.md")
    blocks, shop = printed_blocks("migrate.md") + way_back, Shop()

    def guide(words):
        assert words in blocks[0], "the guide has other steps now"
        return blocks.pop(0)

    with Site(tmp_path, programs) as site:
        node = move_in(site, guide, shop, start_redis(site, appendonly))
        with shop.running(site.ports[PROXY], SHOP):
            verified = site.run(guide("quorate explain"))
            assert "volatile-lru" in verified
            assert "user shop on" in verified
            assert node("DEL", "list many") == 1  # Redis's old files must not bring it back
        expected = keys_of_server(node, DATABASES)

        master, replica = move_back(site, guide, server, appendonly)

        assert keys_of_server(master, DATABASES) == expected == keys_of_server(replica, DATABASES)
        with shop.running(site.ports[SENTINEL], SENTINEL_LOGIN):
            assert master("FCALL", "hello", 0) == b"h\xe9"
    assert not blocks
