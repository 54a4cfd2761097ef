"""The parts of an import that need neither a Redis nor a node."""

import contextlib
import socket

import pytest
from tests.support.eventually import HANG_S

from quorate.client.connection.access import ANONYMOUS
from quorate.migration.connection import ImportConnection
from quorate.migration.live.feed import SEGMENT_BYTES, ChangeSpool
from quorate.migration.reports import ImportFailedError


@pytest.mark.long
def test_spool_keeps_the_order_across_its_files_and_has_a_limit(tmp_path):
    piece = bytes(range(251)) * 20_000
    with contextlib.closing(ChangeSpool(tmp_path, 2 * len(piece))) as spool:
        for _ in range(SEGMENT_BYTES // len(piece) + 2):
            spool.write(piece)
            assert spool.read(len(piece), 0) + spool.read(len(piece), 0) == piece
        assert not list(tmp_path.iterdir())
        spool.write(piece * 2)
        with pytest.raises(ImportFailedError, match="--spool-limit"):
            spool.write(b"x")


def test_reply_of_a_source_may_be_larger_than_that_of_a_node():
    """`DUMP` of a collection has no limit."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        address = f"127.0.0.1:{server.getsockname()[1]}"
        with contextlib.closing(ImportConnection(address, ANONYMOUS, HANG_S)) as connection:
            with server.accept()[0] as source:
                source.sendall(b"$3000000000\r\n")
            with pytest.raises(ConnectionResetError, match="it has closed"):
                connection.replies(1)
