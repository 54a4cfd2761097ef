"""The targets for `RESTORE`: any payload from a client, and any plain value in the log."""

import contextlib

from tests.kv.commands.test_dumps import logged
from tests.kv.server import Server
from tests.transfer.rdb_bytes import VALUES, checked

from quorate.kv.commands.dumps import plain
from quorate.kv.errors import RefusedError
from quorate.protocol.replies import OK

_VERSION = b"\x0e\x00"
_KINDS = (plain.LIST, plain.SET, plain.SORTED_SET, plain.HASH, plain.STREAM)

CONTENTS = tuple(bytes([code]) + value for code, value, _ in VALUES.values())
PARTS = tuple(
    part for content in CONTENTS for part in logged("k", 0, checked(content + _VERSION))[5:]
)


def payload(data: bytes) -> None:
    """The checksum is made right, so that the content is reached."""
    with contextlib.suppress(RefusedError):
        _apply(logged("k", 0, checked(data + _VERSION)))


def plain_value(data: bytes) -> None:
    for kind in _KINDS:
        _apply([b"RESTORE", b"k", b"0", kind, b"1", data])


def _apply(arguments):
    """A refusal changes nothing. A value that is accepted survives a snapshot and a dump."""
    server, copy = Server(), Server()
    if server.write(*arguments) is not OK:
        assert server.read("DBSIZE") == 0
    elif (dumped := server.read("DUMP", "k")) is not None:
        assert server.restart().read("DUMP", "k") == dumped
        assert copy.write(*logged("k", 0, dumped)) is OK
        assert copy.read("DUMP", "k") == dumped
