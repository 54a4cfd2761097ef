import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.support.decoding import check_refused_or_valid
from tests.wire.helpers import HELLO_OF_THE_FIRST_RELEASE, hello_of

from quorate.codec.errors import DecodeError
from quorate.wire.announcement import Levels
from quorate.wire.peer_hello import (
    MAX_HELLO_BYTES,
    PROTOCOL_VERSION,
    PeerRefusal,
    decode_hello,
    decode_refusal,
    encode_hello,
    encode_refusal,
)

THEM = hello_of(2, 1, features=())


def test_new_fields_are_appended_to_the_hello_of_the_first_release() -> None:
    mine = msgspec.structs.replace(THEM, levels=Levels(1, 7), features=("a new kind of frame",))
    fields = msgspec.msgpack.decode(encode_hello(mine))
    known = msgspec.msgpack.decode(HELLO_OF_THE_FIRST_RELEASE)
    appended = [[1, 7, 0], ["a new kind of frame"], None, None, 0, 0, False, {}, None, False, {}]
    assert fields == [*known, *appended]
    assert decode_hello(encode_hello(mine)) == mine


def test_what_a_later_version_appended_is_ignored() -> None:
    body = msgspec.msgpack.encode([*msgspec.to_builtins(THEM), "new", [[1]]])
    assert decode_hello(body) == THEM
    assert decode_refusal(
        msgspec.msgpack.encode(["why", True, False, False, None, 3])
    ) == PeerRefusal("why", was_removed=True)
    assert decode_refusal(msgspec.msgpack.encode(["why"])) == PeerRefusal("why")


def test_the_version_is_the_first_field() -> None:
    assert msgspec.msgpack.decode(encode_hello(THEM))[0] == PROTOCOL_VERSION


def test_a_reason_that_is_too_long_is_cut_short() -> None:
    body = encode_refusal(PeerRefusal("\U0001f600" * 5000, was_removed=True))
    assert decode_refusal(body).was_removed
    assert len(body) <= MAX_HELLO_BYTES
    assert decode_refusal(body).reason.startswith("\U0001f600" * 900)


def test_the_longest_hello_fits() -> None:
    longest = "\U0001f600" * 256
    hello = msgspec.structs.replace(
        THEM,
        cluster_id=longest,
        data_id=longest,
        client_address=longest,
        peer_address=longest,
        life=longest,
    )
    assert len(encode_hello(hello)) <= MAX_HELLO_BYTES
    assert decode_hello(encode_hello(hello)) == hello
    with pytest.raises(DecodeError, match="not a hello"):
        decode_hello(encode_hello(msgspec.structs.replace(hello, cluster_id=longest + "x")))


@pytest.mark.long
@given(st.binary(max_size=60))
def test_any_bytes_are_refused_or_valid(data: bytes) -> None:
    check_refused_or_valid(data, decode_hello, encode_hello)
    check_refused_or_valid(data, decode_refusal, encode_refusal)


@pytest.mark.parametrize("decode", [decode_hello, decode_refusal])
@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\xc1",
        b"garbage",
        b"\x90",  # no fields
        b"\x91\xa1\xff",  # text that is not UTF-8
        b"\xdd\xff\xff\xff\xff",  # 2^32 - 1 fields
    ],
)
def test_garbage_is_refused(decode, data):
    with pytest.raises(DecodeError):
        decode(data)
