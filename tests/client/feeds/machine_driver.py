"""Drives the plans of readers against a state machine, with writes between their operations."""

from tests.kv.server import Server

from quorate.client.core.errors import ClerkError, error_of
from quorate.client.core.feeds import commands
from quorate.kv.commands.keys import INTERNAL
from quorate.kv.reads import Query, read
from quorate.protocol.replies import ErrorReply
from quorate.wire.resp_client import ReplyParser
from quorate.wire.resp_reply import encode_reply

PREFIX = b"app:"


class MachineDriver:
    """A machine with a feed of all keys.

    Attributes:
        meanwhile: is called before each operation of a plan.
        max_reply_bytes: the limit for reads.
    """

    def __init__(self, max_length=1000):
        self.server = Server()
        self.meanwhile = lambda: None
        self.max_reply_bytes = 2**25
        self.execute(commands.create_feed("", max_length))

    def put(self, *values, key="app:a"):
        for value in values:
            self.server.write("SET", key, value)

    def last(self):
        return self.execute(commands.read_range(b"quorate:feed:")).last

    def execute(self, operation):
        name, *rest = operation.arguments
        if operation.is_write:
            reply = self.server.write(name, *rest)
        else:
            is_internal = name == b"QUORATE.READ"
            query = (
                Query(INTERNAL.commands[b"GET"], [b"GET", *rest])
                if is_internal
                else read(name, *rest)
            )
            query.max_reply_bytes = self.max_reply_bytes
            reply = self.server.machine.query(query)
        if isinstance(reply, ErrorReply):
            raise error_of(reply)
        (received,) = ReplyParser().receive(encode_reply(reply, 2))
        return operation.result_of(received)

    def run(self, plan):
        try:
            operation = next(plan)
            while True:
                self.meanwhile()
                try:
                    found = self.execute(operation)
                except ClerkError as error:
                    operation = plan.throw(error)
                else:
                    operation = plan.send(found)
        except StopIteration as end:
            return end.value
