"""Records the files of a cluster with all that release 0.4.0 adds to the data of a class.

    python -m tests.classes.versions.recorded_nodes

These are values of libraries, a skipped command and timer, and the session of a remote caller: each
before a snapshot and behind it. The sample is never replaced. Do not change what the class declares
or does.
"""

# ruff: noqa: RUF012 - each instance gets a copy of a default

import gzip
from ipaddress import IPv4Network
from pathlib import PurePosixPath

import attrs
import msgspec
import pydantic
from tests.classes.versions.recorded import SAMPLES
from tests.classes.versions.releases import host_of
from tests.node.memory_cluster import SECOND, Cluster

from quorate import Replicated, command
from quorate.embedded.call_commands import service_with_calls
from quorate.replica.settings import NEVER, SnapshotSettings

SAMPLE = SAMPLES / "level-8-nodes.gz"


class RecordedNodes(msgspec.Struct):
    """The files of each node, the requests of a caller with their replies, and the last digest."""

    files: dict[int, dict[str, bytes]]
    calls: list[tuple[list[bytes | int], bytes]]
    digest: bytes


@attrs.frozen
class Mount:
    path: PurePosixPath
    network: IPv4Network


class Service(pydantic.BaseModel, extra="allow"):
    url: pydantic.HttpUrl
    secret: pydantic.SecretStr
    quota: pydantic.ByteSize
    started: pydantic.AwareDatetime
    weight: int = 1
    _visits: int = 0


class Registry(Replicated):
    services: list[tuple[Service, Mount]] = []

    @command
    def add(self, service: Service, mount: Mount) -> Service:
        self.services.append((service, mount))
        self.context.schedule(0.1, Registry.fail)
        return service

    @command
    def fail(self) -> None:
        self.services.clear()
        raise MemoryError


VALUES = (
    Service(url="https://example.com/a", secret="s", quota="1KiB", started=1e9, colour="red"),
    Mount(PurePosixPath("srv/data"), IPv4Network("192.0.2.0/24")),
)
HOST = host_of(Registry)


def new_cluster():
    snapshots = SnapshotSettings(max_raft_state=NEVER)
    return Cluster(service=service_with_calls(HOST), snapshots=snapshots)


def ask(cluster, *words):
    client = cluster.run_until_led().connect()
    client.send(*words)
    cluster.run(SECOND)
    (reply,) = client.take_replies()
    return reply


def record():
    cluster, calls = new_cluster(), []
    session = ask(cluster, "QUORATE.SESSION")

    def use():
        for method, arguments in ((Registry.add, VALUES), (Registry.fail, ())):
            call = HOST.prepare(method, arguments, {}).data
            words = [b"ONCE", session, len(calls) + 1, 0, 1, call]
            calls.append((words, ask(cluster, *words)))

    use()
    cluster[1].node.replica.request_snapshot()  # the others keep their whole log
    cluster.run(SECOND)
    use()
    assert cluster[1].raft.snapshot.index
    files = {server.id: contents_of(server.disk.files) for server in cluster.up}
    return RecordedNodes(files, calls, cluster[1].node.state.machine.digest())


def contents_of(disk):
    return {name: disk.open(name).read_all() for name in disk.names()}


if __name__ == "__main__":
    data = gzip.compress(msgspec.msgpack.encode(record()), mtime=0)
    with SAMPLE.open("xb") as file:
        file.write(data)
