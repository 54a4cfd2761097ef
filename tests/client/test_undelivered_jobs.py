"""Every client keeps a job whose pop is executed, but whose caller never gets the reply."""

import asyncio
import contextlib
import types

import pytest
import redis
from tests.proxy.libraries.cuttable_link import CuttableLink
from tests.proxy.test_server import running_proxy
from tests.support.cluster import ProcessCluster
from tests.support.eventually import eventually

import quorate
import quorate.asyncio
from quorate.runtime.net.local_ports import free_ports

pytestmark = [pytest.mark.processes, pytest.mark.long, pytest.mark.xdist_group("undelivered jobs")]

JOB, TIMEOUT_S = b"the-only-job", 0.5


def pop(transaction):
    return transaction.list("l").pop_front()


async def pop_later(transaction):
    pop(transaction)


TAKES = {
    "list": (lambda r: r.lpop("l"), lambda c: c.list("l").pop_front()),
    "blocking": (lambda r: r.brpop("l", 30), lambda c: c.list("l").pop_back(wait=30)),
    "set": (lambda r: r.spop("s"), lambda c: c.set("s").pop()),
    "sorted set": (lambda r: r.zpopmin("z"), lambda c: c.sorted_set("z").pop_lowest()),
    "transaction": (
        lambda r: r.pipeline().lpop("l").spop("s").execute(),
        lambda c: c.transaction(pop_later if type(c) is quorate.AsyncClerk else pop),
    ),
}
"""Each kind of take, for redis-py's interface and for a Clerk's."""


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with ProcessCluster(tmp_path_factory.mktemp("cluster"), nodes=1) as cluster:
        cluster.local.start()
        (port,) = free_ports(1)
        with (
            CuttableLink(cluster.address(1)) as link,
            redis.Redis(*cluster.address(1)) as store,
            running_proxy(
                f"--servers={link.address}", f"--listen=127.0.0.1:{port}", f"--timeout={TIMEOUT_S}"
            ),
        ):
            store.set("large", bytes(4_000_000))
            yield types.SimpleNamespace(link=link, store=store, proxy_port=port)


def proxy(site, take, then):
    with redis.Redis("127.0.0.1", site.proxy_port, socket_timeout=2 * TIMEOUT_S, retry=None) as own:
        with pytest.raises(redis.RedisError):
            take[0](own)
        then()


def quorate_redis(site, take, then):
    with quorate.Redis.from_url(f"redis://{site.link.address}", retry_timeout=TIMEOUT_S) as own:
        with pytest.raises(quorate.OutcomeUnknownError):
            take[0](own)
        then()


def clerk(site, take, then):
    with quorate.Clerk(site.link.address) as own:
        timed = types.SimpleNamespace(
            **{
                name: lambda first, name=name: getattr(own, name)(first, timeout=TIMEOUT_S)
                for name in ("list", "set", "sorted_set", "transaction")
            }
        )
        with pytest.raises(quorate.OutcomeUnknownError):
            take[1](timed)
        then()


def cancelled(new_client, interface):
    async def cancel(site, take, then):
        async with new_client(site.link.address) as own:
            call = asyncio.ensure_future(take[interface](own))
            await asyncio.to_thread(eventually, lambda: site.link.is_cut, "the reply is lost")
            call.cancel()
            await asyncio.to_thread(then)
            with contextlib.suppress(asyncio.CancelledError):
                await call

    return lambda *arguments: asyncio.run(cancel(*arguments))


CLIENTS = {
    "proxy": proxy,
    "quorate.Redis": quorate_redis,
    "Clerk": clerk,
    "quorate.asyncio": cancelled(lambda at: quorate.asyncio.Redis.from_url(f"redis://{at}"), 0),
    "AsyncClerk": cancelled(quorate.AsyncClerk, 1),
}


@pytest.mark.parametrize("client", CLIENTS)
@pytest.mark.parametrize("kind", TAKES)
@pytest.mark.parametrize("is_full", [False, True], ids=["room", "full"])
def test_job_is_put_back_once(site, client, kind, is_full):
    link, store = site.link, site.store

    def jobs():
        return [store.lrange("l", 0, -1), [*store.smembers("s")], store.zrange("z", 0, -1)]

    def end_outage():
        assert link.is_cut
        assert jobs() != [[JOB]] * 3
        link.replies.clear()
        store.config_set("maxmemory", 1_000_000 * is_full)
        link.restore()
        eventually(lambda: b"-OOM" in link.replies or jobs() == [[JOB]] * 3, "it is put back")
        store.config_set("maxmemory", 0)
        eventually(lambda: jobs() == [[JOB]] * 3, "the job is back")

    store.delete("l", "s", "z")
    store.pipeline().rpush("l", JOB).sadd("s", JOB).zadd("z", {JOB: 1}).execute()
    link.restore()
    link.cut_before_reply(JOB)
    CLIENTS[client](site, TAKES[kind], end_outage)
