"""Real Sentinel clients survive node failures, and the manual's users can connect in every way."""

import contextlib
import re
import subprocess

import pytest
import redis
from tests.integration.clients.test_examples import ENVIRONMENT, ROOT, installed
from tests.proxy.test_server import running_proxy
from tests.support.eventually import HANG_S, eventually

import quorate
from quorate.runtime.net.local_ports import free_ports
from quorate.testing import TemporaryCluster

pytestmark = [pytest.mark.processes, pytest.mark.long]

# Each application increments a key until `shop:stop` exists, and prints every result or error.
# Its arguments are the key and the sentinels' ports.
REDIS_PY = """
import sys, time, redis
key, *ports = sys.argv[1:]
login = {"username": "shop", "password": "secret", "socket_timeout": 30}
sentinels = [("127.0.0.1", int(port)) for port in ports]
store = redis.Sentinel(sentinels, 2, sentinel_kwargs=login, **login).master_for("jobs")
while True:
    try:
        print(store.incr(key))
        if store.get("shop:stop"):
            break
    except redis.RedisError as error:
        print(repr(error))
    time.sleep(0.005)
"""
IOREDIS = """
const [key, ...ports] = process.argv.slice(1);
const store = new (require("ioredis"))({
  name: "jobs", sentinels: ports.map((port) => ({ host: "127.0.0.1", port: Number(port) })),
  username: "shop", password: "secret", sentinelUsername: "shop", sentinelPassword: "secret",
});
store.on("error", (error) => console.log(error.message));
(async () => {
  for (;;) {
    try {
      console.log(String(await store.incr(key)));
      if (await store.get("shop:stop")) process.exit();
    } catch (error) { console.log(error.message); }
    await new Promise((resolve) => setTimeout(resolve, 5));
  }
})();
"""
REDIS_RB = """
require "redis"
key, *ports = ARGV
login = { username: "shop", password: "secret" }
sentinels = ports.map { |port| { host: "127.0.0.1", port: port.to_i, **login } }
store = Redis.new(url: "redis://jobs", sentinels: sentinels, timeout: 30, **login)
loop do
  begin
    puts store.incr(key)
    break if store.get("shop:stop")
  rescue Redis::BaseError => error
    p error
  end
  sleep 0.005
end
"""
APPLICATIONS = {"python": ["-c", REDIS_PY], "node": ["-e", IOREDIS], "ruby": ["-e", REDIS_RB]}


def rules(page, pattern):
    return re.search(pattern, (ROOT / "docs" / page).read_text())[1].split()


USERS_PAGE = "operate/security/users.md"
CONNECTING = rules(USERS_PAGE, r"SETUSER NAME ([^`]*)")
USERS = {
    "shop": rules(USERS_PAGE, r"SETUSER shop (.*)"),
    "reporter": rules("develop/locks.md", r"SETUSER reporter ([^`]*)"),
    "reader": rules("develop/changes.md", r"a reader needs `([^`]*)"),
}
KEYS = {"shop": "shop:a", "reporter": "quorate:locks", "reader": "quorate:feed:config:"}


@contextlib.contextmanager
def deployment(*options):
    """Yields a cluster with the manual's users, an administrator's client and a proxy's port."""
    with TemporaryCluster(serve_options=["--sentinel-name=jobs", *options]) as cluster:
        (port,), admin = free_ports(1), cluster.redis(socket_timeout=HANG_S)
        for name, own in USERS.items():
            admin.execute_command("ACL", "SETUSER", name, *own, "on", ">secret")
        listen = f"--listen=127.0.0.1:{port}"
        with running_proxy(f"--servers={cluster.servers}", listen, "--timeout=0"):
            yield cluster, admin, port


@pytest.mark.parametrize("fault", ["kill", "partition"])
def test_clients_survive_the_loss_of_their_master(fault, tmp_path):
    with deployment() as (cluster, admin, proxy), contextlib.ExitStack() as stack:
        nodes = [node.port for node in (cluster.leader(), *cluster.followers())]
        running = {}
        for program, source in APPLICATIONS.items():
            for way, ports in {"nodes": nodes, "proxy": [proxy]}.items():
                key = f"shop:{program}:{way}"
                command = [installed(program), *source, key, *map(str, ports)]
                output = stack.enter_context((tmp_path / key).open("w"))
                running[key] = subprocess.Popen(command, stdout=output, env=ENVIRONMENT)
                stack.callback(stack.enter_context(running[key]).kill)

        def wait_for_writes():
            for key in running:
                goal = int(admin.get(key) or 0) + 10
                eventually(lambda key=key, goal=goal: int(admin.get(key) or 0) > goal, key)

        wait_for_writes()
        if fault == "kill":
            cluster.leader().kill()
        else:
            cluster.cut_off(cluster.leader())
        wait_for_writes()
        admin.set("shop:stop", 1)
        for key, process in running.items():
            assert process.wait() == 0
            lines, total = (tmp_path / key).read_text().splitlines(), int(admin.get(key))
            counts = [int(line) for line in lines if line.isdigit()]
            assert (counts, counts[-1]) == (sorted(set(counts)), total), key
            if key.endswith("proxy"):
                assert lines == [str(count + 1) for count in range(total)], key


@pytest.fixture(scope="module")
def deployed():
    with deployment("--cluster-enabled") as parts:
        yield parts


@pytest.mark.parametrize("user", USERS)
def test_recommended_user_connects_in_every_way(deployed, user):
    cluster, admin, proxy_port = deployed
    login, key = {"username": user, "password": "secret"}, KEYS[user]
    node, proxy = cluster.sentinels[0], ("127.0.0.1", proxy_port)
    with quorate.Clerk(cluster.servers, **login) as clerk:
        assert not clerk.exists(key)
    with quorate.Redis.from_url(cluster.url, **login) as store:
        assert not store.exists(key)
    if user != "shop":
        admin.execute_command("ACL", "SETUSER", user, *CONNECTING)
    with redis.RedisCluster(*node, **login) as store:
        assert not store.exists(key)
    for address in (node, proxy):
        sentinel = redis.Sentinel([address], sentinel_kwargs=login, db=1, client_name="a", **login)
        with sentinel.sentinels[0] as plain, sentinel.master_for("jobs") as store:
            assert not plain.exists(key)
            assert not store.exists(key)
            assert (store.role()[0], store.info()["role"]) == (b"master", "master")
            with plain.pubsub() as events:
                events.subscribe("+switch-master", "+replica-reconf-done", "-sdown")
                assert events.get_message(timeout=HANG_S)["type"] == "subscribe"


@pytest.mark.parametrize("user", USERS)
def test_recommended_user_can_neither_redirect_clients_nor_add_a_feed(deployed, user):
    _, admin, _ = deployed
    name = f"{user}-with-all-keys"
    admin.execute_command("ACL", "SETUSER", name, *USERS[user], *CONNECTING, "allkeys")
    for command in ("PUBLISH +switch-master forged", "QUORATE.FEED ADD quorate:feed:a a 100"):
        assert b"no permissions" in admin.execute_command("ACL", "DRYRUN", name, *command.split())
