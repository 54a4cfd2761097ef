"""A stored reply becomes the same bytes for the client, with or without a shortcut."""

import pytest

from quorate.kv.formats import reply_encoding
from quorate.node.calls.replies import encode_write_reply
from quorate.protocol.replies import OK
from quorate.wire.resp_reply import encode_reply


@pytest.mark.parametrize("item", [0, 127, 128, -1, True, None, b"", "", [], OK])
def test_short_arrays_are_encoded_like_any_reply(item):
    for reply in (item, [item], [1, item], [item] * 15, [item] * 16):
        for version in (2, 3):
            stored = reply_encoding.encode_reply(reply)
            assert encode_write_reply(stored, version) == encode_reply(reply, version)
