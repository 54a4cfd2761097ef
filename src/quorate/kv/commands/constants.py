"""`ECHO`, `PING`, `SELECT` and `UNWATCH` inside transactions and scripts. They touch no data."""

from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family
from quorate.protocol.replies import OK, Reply, SimpleString

CONSTANTS = Family("connection")


@CONSTANTS.command("ECHO message", "fast", "")
def echo(_: Context, message: bytes) -> Reply:
    return message


@CONSTANTS.command("PING [message]", "fast", "")
def ping(_: Context, *message: bytes) -> Reply:
    return message[0] if message else SimpleString("PONG")


@CONSTANTS.command("SELECT index", "fast", "")
def select(_: Context, __: int) -> Reply:
    return OK


@CONSTANTS.command("UNWATCH", "fast", "")
def unwatch(_: Context) -> Reply:
    return OK
