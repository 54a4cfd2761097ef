"""What the recorders of `samples/` and their tests share: a client, and a node on stored data."""

import contextlib
import shlex
import tarfile
from pathlib import Path

import redis
from tests.support.eventually import eventually

from quorate.client.connection.access import Access

SAMPLES = Path(__file__).with_name("samples")

PASSWORD = "of the administrator"
ACCESS = Access(password=PASSWORD.encode())
YEAR_2200_MS = 7_258_118_400_000
"""A deadline that does not pass while the samples are in use."""


class Client:
    """Sends lines as commands, in which `|` ends a line of an argument. Replies suit JSON."""

    def __init__(self, port, username="default", password=PASSWORD, host="localhost"):
        self._connection = redis.Connection(
            host=host, port=port, protocol=2, username=username, password=password
        )

    def __call__(self, line):
        return self.call(*(word.replace("|", "\n") for word in shlex.split(line)))

    def call(self, *words):
        self._connection.send_command(*words)
        try:
            return _as_json(self._connection.read_response())
        except redis.ResponseError as error:
            return {"error": str(error)}

    def close(self):
        self._connection.disconnect()


def _as_json(reply):
    if isinstance(reply, list):
        return [_as_json(item) for item in reply]
    return reply.decode("latin-1") if isinstance(reply, bytes) else reply


def send(node, *lines, **login):
    with contextlib.closing(Client(node.port, **login)) as client:
        return [client(line) for line in lines]


def set_password(node):
    with redis.Redis(port=node.port) as anonymous:
        anonymous.execute_command("ACL SETUSER", "default", "resetpass", f">{PASSWORD}")
    node.access = ACCESS


def unpack(sample, directory):
    with tarfile.open(sample) as files:
        files.extractall(directory)


def start(node, answers):
    """Returns the status when the node has applied its log."""

    def status_if_caught_up():
        status = node.status()
        return status if status and status.last_index == status.last_applied > last else None

    last = answers["last_index"]
    node.start()
    return eventually(status_if_caught_up, "the node has applied its log")


def check_users(node):
    """Checks that the users `early` and `late` log in, and read only their own keys."""
    for user, other in (("early", "late"), ("late", "early")):
        login = {"username": user, "password": f"{user}-password"}
        own, foreign = send(node, f"GET {user}:text", f"GET {other}:text", **login)
        assert own == "some words"
        assert "permissions" in foreign["error"]
