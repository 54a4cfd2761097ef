"""Real clusters with HTTP ports, and a client for those."""

import base64
import contextlib
import http.client
import json
from typing import NamedTuple

from tests.support.cluster import ProcessCluster
from tests.support.eventually import HANG_S, eventually

from quorate.client.core.coordination.scripts import LOCK_SCRIPT, NAMES_KEY


class Answer(NamedTuple):
    status: int
    headers: http.client.HTTPMessage
    body: bytes

    @property
    def text(self):
        return self.body.decode().strip()

    def json(self):
        assert self.status == 200, self.text
        return json.loads(self.body)


class Port(NamedTuple):
    """The HTTP port of a node. `login` is `NAME:PASSWORD`."""

    address: str
    login: str = ""
    tls: object = None

    def request(self, method, path, body=None, headers=()):
        if self.tls is None:
            connection = http.client.HTTPConnection(self.address, timeout=HANG_S)
        else:
            connection = http.client.HTTPSConnection(self.address, timeout=HANG_S, context=self.tls)
        login = {"Authorization": f"Basic {encoded(self.login.encode())}"} if self.login else {}
        with contextlib.closing(connection):
            connection.request(method, path, body, login | dict(headers))
            response = connection.getresponse()
            return Answer(response.status, response.headers, response.read())

    def get(self, path, **headers):
        return self.request("GET", path, headers=headers)

    def call(self, name, headers=(), **arguments):
        headers = {"Content-Type": "application/json"} | dict(headers)
        return self.request("POST", f"/api/{name}", json.dumps(arguments, default=encoded), headers)

    def wait_for(self, path, text):
        def answers():
            with contextlib.suppress(ConnectionError):
                answer = self.get(path)
                return answer if answer.text.startswith(text) else None

        return eventually(answers, f"{path} answers {text}")


def encoded(data):
    return base64.b64encode(data).decode()


@contextlib.contextmanager
def running_cluster(directory, *, nodes=3, serve_options=()):
    with ProcessCluster(directory, nodes=nodes, serve_options=serve_options) as cluster:
        cluster.local.add_http_ports()
        cluster.start()
        for node in cluster.nodes:
            port_of(cluster, node).wait_for("/readyz", "ready")
        yield cluster


def port_of(cluster, node=1, login=""):
    return Port(cluster.local.http_addresses[node], login)


def contend(client, name, contender, *, ttl_ms=600_000, limit=1):
    """Takes a lock or joins its queue, and never renews the lease."""
    keys = [f"quorate:lock:{name}:{part}" for part in ("holders", "queue", "leases")]
    return client.eval(LOCK_SCRIPT, 4, *keys, NAMES_KEY, "acquire", contender, ttl_ms, limit)
