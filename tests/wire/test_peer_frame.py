import contextlib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.wire.peer_frame import FrameError, FrameKind, FrameReader, add_frame, encode_frame

pytestmark = pytest.mark.lowest_versions

Frames = list[tuple[FrameKind, bytes]]


def read_all(reader, data):
    reader.feed(data)
    frames = []
    while frame := reader.next_frame(1000):
        frames.append(frame)
    return frames


@pytest.mark.long
@given(
    st.lists(st.tuples(st.sampled_from(FrameKind), st.binary(max_size=50)), max_size=6),
    st.integers(1, 70),
)
def test_frames_in_any_chunks(sent, size):
    data = b"".join(encode_frame(kind, body) for kind, body in sent)
    assert read_all(FrameReader(), data) == sent

    reader = FrameReader()
    received = []
    for i in range(0, len(data), size):
        received += read_all(reader, data[i : i + size])
    assert received == sent
    assert reader.pending_bytes == 0


@pytest.mark.long
@given(st.lists(st.binary(max_size=20), max_size=4))
def test_parts_of_a_body_give_the_same_frame(parts):
    output = [b"before"]
    add_frame(output, FrameKind.PIECE, parts)
    assert b"".join(output) == b"before" + encode_frame(FrameKind.PIECE, b"".join(parts))


def test_changed_bit_is_detected():
    frame = encode_frame(FrameKind.MESSAGE, b"the body of a message")
    for place in range(len(frame)):
        for bit in range(8):
            changed = bytearray(frame)
            changed[place] ^= 1 << bit
            reader = FrameReader()
            reader.feed(bytes(changed))
            try:
                # A length that became larger makes the reader wait for more bytes.
                assert reader.next_frame(1000) is None
            except FrameError:
                continue
            assert changed[:4] > frame[:4]


def test_longest_frame():
    longest = encode_frame(FrameKind.MESSAGE, bytes(1000))
    assert read_all(FrameReader(), longest) == [(FrameKind.MESSAGE, bytes(1000))]
    longer = encode_frame(FrameKind.MESSAGE, bytes(1001))
    with pytest.raises(FrameError, match="frame of 1001 bytes, the limit is 1000"):
        read_all(FrameReader(), longer[:9])


def test_unknown_kind_is_refused():
    frame = bytearray(encode_frame(FrameKind.MESSAGE, b""))
    frame[8] = 99
    with pytest.raises(FrameError, match="frame of an unknown kind, 99"):
        read_all(FrameReader(), bytes(frame))


def test_large_frame_in_small_chunks():
    body = bytes(range(256)) * 16384
    data = encode_frame(FrameKind.MESSAGE, body)
    reader = FrameReader()
    for i in range(0, len(data) - 1000, 1000):
        reader.feed(data[i : i + 1000])
        assert reader.next_frame(len(body)) is None
    reader.feed(data[i + 1000 :])
    assert reader.next_frame(len(body)) == (FrameKind.MESSAGE, body)


@pytest.mark.long
@given(st.binary(max_size=100))
def test_any_bytes_are_handled(data):
    with contextlib.suppress(FrameError):
        read_all(FrameReader(), data)
