"""The RESP commands that let other processes call a class. `embedded.client` sends them.

Only nodes with `serves_calls` support them. A class's command runs in a client session, like a
Clerk's write, and a query is a linearizable read. Replies use the encoding in `classes.replies`.

A node stops if it cannot decode a command in its log, so a client's bytes never go into the log
directly. The node decodes each call, checks it like a call from its own application, and logs its
own encoding.

A client that logs in with a `call_password` may send only these commands, `PING`, and the commands
that every user may send to find the members and the leader.
"""

from collections.abc import Callable, Sequence
from typing import Any, cast

import msgspec

from quorate.classes.host import ClassHost, CommandCall, QueryCall, decode_call
from quorate.classes.versions import find_undeclared
from quorate.codec.batch import CLOSING_ACKED, OpenSession, Submission
from quorate.embedded.services import ServedClass, class_service
from quorate.kv.acl.selectors import Selector
from quorate.kv.acl.users import User, hash_password
from quorate.kv.errors import RefusedError, printable
from quorate.node.calls.requests import EMPTY_QUERY, Read, SessionOperation
from quorate.node.calls.traits import Trait
from quorate.node.definitions.node_command import NodeContext, NodeFamily
from quorate.node.definitions.parser import parse_number
from quorate.node.service import Service
from quorate.protocol.replies import OK, ErrorReply, Reply

_CALLS = NodeFamily("quorate", Trait.ON_DATA)
_HANDSHAKE = NodeFamily("quorate")
_OWNER = 0
"""The owner of all client sessions, whichever password their clients have logged in with."""
_CALLER_ID = "1"
_CALLER_NAME = b"call_password"
"""A `NOPERM` error shows this name, which tells an operator which password was used."""
_MAX_REASON_BYTES = 512


def service_with_calls(host: ClassHost, call_passwords: Sequence[bytes] = ()) -> Service:
    """Returns the service of a class whose port serves its clients as well as operators."""
    commands = (*_HANDSHAKE.commands.values(), *_CALLS.commands.values())
    rules = ("-@all", "+ping", *(f"+{command.name}" for command in commands))
    caller = User(
        _CALLER_ID,
        _CALLER_NAME,
        is_enabled=True,
        passwords=tuple(map(hash_password, call_passwords)),
        selectors=(Selector(rules),),
    )
    return msgspec.structs.replace(
        class_service(host),
        new_machine=lambda: _CalledClass(host),
        commands=commands,
        caller=caller if call_passwords else None,
    )


class _CalledClass(ServedClass):
    @property
    def host(self) -> ClassHost:
        return self._host

    @property
    def declaration(self) -> bytes:
        return self._declaration


@_HANDSHAKE.command("QUORATE.CALLS", "loading stale", "Confirms that this node serves calls.")
def confirm_calls(_context: NodeContext) -> Reply:
    return OK


@_CALLS.command("QUORATE.SESSION", "write", "Opens a session.")
def open_session(_context: NodeContext) -> SessionOperation:
    return SessionOperation(OpenSession(_OWNER))


@_CALLS.command("QUORATE.CLOSE session", "write", "Ends a session.")
def close_session(_context: NodeContext, session: bytes) -> SessionOperation:
    number = parse_number(session, "session", least=1)
    return SessionOperation(Submission(number, CLOSING_ACKED, CLOSING_ACKED, (), _OWNER))


@_CALLS.command("ONCE session seq acked version call", "write", "Runs a command, at most once.")
def once(context: NodeContext, *arguments: bytes) -> SessionOperation:
    session = parse_number(arguments[0], "session", least=1)
    seq = parse_number(arguments[1], "seq", least=1)
    acked = parse_number(arguments[2], "acked", least=0)
    is_fence = seq <= acked  # never executed, and needed even if the call is now rejected
    command = b"" if is_fence else _checked(context, CommandCall, *arguments[3:]).data
    return SessionOperation(Submission(session, acked, seq, (command,), _OWNER))


@_CALLS.command("QUORATE.QUERY version call", "readonly", "Runs a query.")
def query(context: NodeContext, version: bytes, call: bytes) -> Read:
    def answer() -> Reply:
        checked: Any = _checked(context, QueryCall, version, call)
        return context.node.replica.query(checked)

    return _when_current(answer)


@_CALLS.command("QUORATE.CLASS", "readonly", "The declaration of the version in force.")
def declaration(context: NodeContext) -> Read:
    return _when_current(lambda: _machine_at(context, 1).declaration)


@_CALLS.command("QUORATE.ORIGIN reply", "readonly", "Where an exception was raised.")
def origin(context: NodeContext, reply: bytes) -> Read:
    return _when_current(lambda: _machine_at(context, 1).host.replies.encode_origin(reply))


def _when_current(answer: Callable[[], Reply]) -> Read:
    """Returns a read that is answered once this node has applied all finished commands."""

    def reply(_confirmed: object) -> Reply:
        try:
            return answer()
        except RefusedError as error:
            return ErrorReply(error.code, error.text)

    return Read(EMPTY_QUERY, reply)


def _machine_at(context: NodeContext, version: int) -> _CalledClass:
    """Returns the machine, or makes the client try another node if `version` is not in force."""
    machine = cast("_CalledClass", context.node.replica.state.machine)
    if machine.declared_version < version:
        text = f"version {version} of the class is not yet in force on this node"
        raise RefusedError(text, code="NOTEXECUTED")
    return machine


def _checked(
    context: NodeContext, kind: type, version: bytes, data: bytes
) -> CommandCall | QueryCall:
    """Checks and re-encodes a client's call. `version` is the client's class version."""
    machine, limit = _machine_at(context, 1), context.node.limits.max_value_bytes
    definition = machine.host.definition
    name = definition.name
    if parse_number(version, "version", least=1) < machine.version:
        raise RefusedError(f"the cluster has raised {name} to version {machine.version}")
    _check_size(data, limit)
    try:
        call = machine.host.prepare_received(data)
    except Exception as error:  # noqa: BLE001 - any bytes, and methods of the user's values
        reason = printable(str(error).encode(errors="replace"), _MAX_REASON_BYTES)
        raise RefusedError(f"this is not a valid call of {name} on this node: {reason}") from None
    _check_size(call.data, limit)
    if type(call) is not kind:
        actual = "command" if isinstance(call, CommandCall) else "query"
        raise RefusedError(f"{name}.{call.name} is a {actual} on this node")
    _machine_at(context, call.since)
    if kind is CommandCall:  # a node that lacks a type would stop
        values = decode_call(call.data)[1].values
        if added := find_undeclared(definition, machine.declaration, values):
            raise RefusedError(
                f"version {machine.version} of {name} is in force, and lacks {added}"
            )
    return call


def _check_size(data: bytes, limit: int) -> None:
    if len(data) > limit:
        raise RefusedError(
            f"the arguments take {len(data):,} bytes, and the limit is {limit:,}. Pass the data in "
            "several calls, or raise `max_value_bytes` on the nodes"
        )
