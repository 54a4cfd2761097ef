"""Runs a bank node with an unauthenticated HTTP interface.

Run `python serve.py 1`, `2` and `3` in three terminals. Node N listens on 127.0.0.N:

    curl 127.0.0.1:7680/open -d '{"account": "ada"}'
    curl 127.0.0.2:7680/transfer -d '{"source": "cash", "target": "ada", "cents": 500, "key": "a1"}'
    curl 127.0.0.3:7680/balance -d '{"account": "ada"}'
    quorate status --servers 127.0.0.1:7620

`python serve.py 4` adds a fourth member. To upgrade, import `Bank` from `bank_v2`, and restart the
nodes one by one.
"""

import sys
import time
from collections.abc import Callable
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer
from threading import Thread

from bank import Bank, BankError
from msgspec import DecodeError, json

from quorate import EmbeddedNode, NotExecutedError, OutcomeUnknownError

FOUNDERS = (1, 2, 3)
PEER_PORT, ADMIN_PORT, HTTP_PORT = 7520, 7620, 7680
METHODS: dict[str, Callable[..., object]] = {
    "/open": Bank.open,
    "/transfer": Bank.transfer,
    "/balance": Bank.balance,
}
TIMEOUT_S = 5


def host(node: int) -> str:
    return f"127.0.0.{node}"


def new_node(node: int) -> EmbeddedNode[Bank]:
    is_founder = node in FOUNDERS
    members = FOUNDERS if is_founder else [node]
    return EmbeddedNode(
        Bank,
        node=node,
        members={each: f"{host(each)}:{PEER_PORT}" for each in members},
        join=[] if is_founder else [f"{host(each)}:{ADMIN_PORT}" for each in FOUNDERS],
        admin=f"{host(node)}:{ADMIN_PORT}",
        directory=f"bank-{node}",
    )


class Server(ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = 128


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        status, answer = self.call(self.rfile.read(int(self.headers.get("Content-Length", 0))))
        body = json.encode(answer) + b"\n"
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def call(self, body: bytes) -> tuple[HTTPStatus, object]:
        if self.path not in METHODS:
            return HTTPStatus.NOT_FOUND, list(METHODS)
        try:
            result = bank.with_timeout(TIMEOUT_S).call(METHODS[self.path], **json.decode(body))
        except (DecodeError, TypeError) as error:  # arguments are checked against the annotations
            return HTTPStatus.BAD_REQUEST, str(error)
        except BankError as error:
            return HTTPStatus.CONFLICT, repr(error)
        except NotExecutedError as error:  # safe to retry
            return HTTPStatus.SERVICE_UNAVAILABLE, str(error)
        except OutcomeUnknownError as error:  # safe to retry only with an idempotency key
            return HTTPStatus.GATEWAY_TIMEOUT, str(error)
        return HTTPStatus.OK, result


if __name__ == "__main__":
    me = int(sys.argv[1])
    with new_node(me) as bank, Server((host(me), HTTP_PORT), Handler) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        while True:
            bank.status()  # raises if the node has stopped, so the process exits
            time.sleep(1)
