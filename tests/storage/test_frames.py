"""Frames: writing, reading, and telling a torn frame from damage."""

import itertools

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from quorate.simulator.machines.memory_disk import MemoryDisk
from quorate.storage.disk import SECTOR_SIZE
from quorate.storage.frames import (
    HEADER_SIZE,
    CleanEnd,
    Damage,
    FrameScan,
    TornTail,
    encode_frame,
    encode_large_frame,
    frame_offset,
    read_frame,
    scan_frames,
)
from quorate.storage.records import Frame

FILE_SIZE = 8192

contents_lists = st.lists(
    st.one_of(
        st.binary(max_size=40),
        st.integers(0, 1500).map(bytes),
        st.builds(bytes.ljust, st.binary(max_size=600), st.integers(0, 1500), st.just(b"\0")),
        st.builds(bytes.rjust, st.binary(max_size=600), st.integers(0, 1500), st.just(b"\0")),
    ),
    min_size=1,
    max_size=5,
)


def file_of(*contents: bytes, size: int = FILE_SIZE) -> bytes:
    """A file with these frames, numbered from 1, and zeros up to its size."""
    data = bytearray()
    for sequence, content in enumerate(contents, start=1):
        offset = frame_offset(len(data))
        data.extend(bytes(offset - len(data)))
        data.extend(encode_frame(content, sequence=sequence, offset=offset))
    return bytes(data.ljust(size, b"\0"))


def contents_of(found: FrameScan) -> list[bytes]:
    return [frame.contents for frame in found.frames]


def sectors_of(frame: Frame) -> list[range]:
    """The bytes of the frame, sector by sector of the file."""
    first, last = frame.offset // SECTOR_SIZE, (frame.end - 1) // SECTOR_SIZE
    return [
        range(max(frame.offset, sector * SECTOR_SIZE), min(frame.end, (sector + 1) * SECTOR_SIZE))
        for sector in range(first, last + 1)
    ]


def blank(data: bytes, *parts: range) -> bytes:
    """The data with these parts set to zero."""
    changed = bytearray(data)
    for part in parts:
        changed[part.start : part.stop] = bytes(len(part))
    return bytes(changed)


def flip(data: bytes, at: int, mask: int = 0xFF) -> bytes:
    return data[:at] + bytes([data[at] ^ mask]) + data[at + 1 :]


@pytest.mark.long
@given(contents_lists)
def test_frames_round_trip(contents):
    found = scan_frames(file_of(*contents))
    assert contents_of(found) == contents
    assert [frame.sequence for frame in found.frames] == list(range(1, len(contents) + 1))
    assert isinstance(found.tail, CleanEnd)


@pytest.mark.long
@given(contents_lists)
def test_header_lies_in_one_sector(contents):
    for frame in scan_frames(file_of(*contents)).frames:
        assert frame.offset // SECTOR_SIZE == (frame.offset + HEADER_SIZE - 1) // SECTOR_SIZE


@pytest.mark.parametrize("data", [b"", b"\0", bytes(511), bytes(5000)])
def test_empty_file_has_a_clean_end(data):
    assert scan_frames(data) == FrameScan((), CleanEnd(0))


def test_file_without_zeros_at_its_end():
    data = file_of(b"one", b"two", size=0)
    assert scan_frames(data).tail == CleanEnd(len(data))


def test_first_frame_has_any_number():
    data = encode_frame(b"x", sequence=77, offset=0)
    assert scan_frames(data).frames == (Frame(0, 77, b"x", HEADER_SIZE + 1),)


def test_gap_in_the_numbers_is_damage():
    first = encode_frame(b"x", sequence=77, offset=0)
    data = first + encode_frame(b"y", sequence=79, offset=len(first))
    assert scan_frames(data) == FrameScan(
        (Frame(0, 77, b"x", HEADER_SIZE + 1),),
        Damage(len(first), "this is frame 79 where 78 should be"),
    )


@pytest.mark.long
@given(contents_lists, st.data())
def test_cut_file_gives_its_valid_prefix(contents, data):
    whole = file_of(*contents, size=0)
    size = data.draw(st.integers(0, len(whole)))
    expected = tuple(frame for frame in scan_frames(whole).frames if frame.end <= size)
    found = scan_frames(whole[:size])
    assert found.frames == expected
    assert not isinstance(found.tail, Damage)


@pytest.mark.long
@given(contents_lists, st.data())
def test_lost_sectors_of_the_last_frame(contents, data):
    """Any subset of the sectors may have reached the disk."""
    whole = file_of(*contents)
    frames = scan_frames(whole).frames
    last = frames[-1]
    sectors = sectors_of(last)
    lost = data.draw(st.sets(st.sampled_from(sectors), min_size=1))
    torn = blank(whole, *lost)
    found = scan_frames(torn)
    if torn == whole:  # those sectors held zeros anyway
        assert found.frames == frames
    else:
        assert found.frames == frames[:-1]
        lost_all = not any(torn[last.offset : last.end])
        assert found.tail == (CleanEnd(last.offset) if lost_all else TornTail(last.offset))


@pytest.mark.long
@given(contents_lists, st.integers(1, 255), st.data())
def test_changed_byte_is_damage(contents, mask, data):
    whole = file_of(*contents)
    frames = scan_frames(whole).frames
    number = data.draw(st.integers(0, len(frames) - 1))
    frame = frames[number]
    at = data.draw(st.integers(frame.offset, frame.end - 1))
    changed = flip(whole, at, mask)
    sector = next(sector for sector in sectors_of(frame) if at in sector)
    # One change looks like a torn frame: in the last frame, the only byte of a sector that was not
    # zero became zero. See docs/internals/files.md.
    assume(number < len(frames) - 1 or any(changed[at] for at in sector) or not whole[at])
    found = scan_frames(changed)
    assert found.frames == frames[:number]
    assert isinstance(found.tail, Damage)
    assert found.tail.offset == frame.offset


@pytest.mark.long
@given(contents_lists, st.data())
def test_lost_sector_of_an_earlier_frame(contents, data):
    whole = file_of(*contents, b"last")
    frames = scan_frames(whole).frames
    number = data.draw(st.integers(0, len(frames) - 2))
    # Only the bytes of this frame become zero, not those of another frame in the sector.
    changed = blank(whole, data.draw(st.sampled_from(sectors_of(frames[number]))))
    assume(changed != whole)
    found = scan_frames(changed)
    assert found.frames == frames[:number]
    assert isinstance(found.tail, Damage)
    assert found.tail.offset == frames[number].offset


@pytest.mark.long
@given(contents_lists, st.integers(1, 255), st.data())
def test_change_after_the_last_frame(contents, mask, data):
    whole = file_of(*contents)
    frames = scan_frames(whole).frames
    at = data.draw(st.integers(frames[-1].end, len(whole) - 1))
    assert scan_frames(flip(whole, at, mask)).frames == frames


def test_frame_full_of_zeros():
    """Zeros in the contents look like lost sectors, but the header counts them."""
    data = file_of(b"first", b"\1" + bytes(3000) + b"\1")
    frames = scan_frames(data).frames
    for at in range(frames[1].offset, frames[1].end):
        found = scan_frames(flip(data, at))
        assert found.frames == frames[:1]
        assert isinstance(found.tail, Damage)
    for lost in sectors_of(frames[1])[1:-1]:
        assert scan_frames(blank(data, lost)).frames == frames  # it held only zeros


def test_changed_length_is_damage():
    data = file_of(b"first", b"second")
    last = scan_frames(data).frames[-1]
    for at in range(last.offset + 4, last.offset + 8):
        assert scan_frames(flip(data, at)).tail == Damage(
            last.offset, "the header of a frame does not match its checksum"
        )


def test_lost_header_before_a_frame():
    data = file_of(b"first".ljust(600, b"x"), b"second".ljust(600, b"x"), b"third")
    frames = scan_frames(data).frames
    header_sector = sectors_of(frames[1])[0]
    assert scan_frames(blank(data, header_sector)) == FrameScan(
        frames[:1],
        Damage(
            frames[1].offset,
            f"zeros, but another frame follows at byte {frames[2].offset}",
        ),
    )


def test_torn_frame_with_an_older_frame():
    """A value may be a copy of a log."""
    image = encode_frame(b"x", sequence=1, offset=0)
    data = file_of(b"first", b"y" * 600 + image)
    last = scan_frames(data).frames[-1]
    assert scan_frames(blank(data, sectors_of(last)[0])).tail == TornTail(last.offset)


def test_torn_frame_with_magic_bytes():
    for ending in (b"QFRM", b"QFRM" * 20):
        data = file_of(b"first", b"y" * 600 + ending, size=0)
        last = scan_frames(data).frames[-1]
        assert scan_frames(blank(data, sectors_of(last)[0])).tail == TornTail(last.offset)


def test_changed_padding_is_damage():
    first = b"x" * (SECTOR_SIZE - HEADER_SIZE - 10)
    data = file_of(first, b"second")
    frames = scan_frames(data).frames
    assert frames[0].end == SECTOR_SIZE - 10
    assert frames[1].offset == SECTOR_SIZE
    assert scan_frames(flip(data, SECTOR_SIZE - 3)).tail == Damage(
        frames[0].end, "the bytes between two frames are not zero"
    )


@pytest.mark.long
def test_two_changed_bits_are_damage():
    data = encode_frame(b"abcd", sequence=1, offset=0)
    for one, two in itertools.combinations(range(len(data) * 8), 2):
        changed = flip(flip(data, one // 8, 1 << one % 8), two // 8, 1 << two % 8)
        found = scan_frames(changed)
        assert not found.frames
        assert isinstance(found.tail, Damage)


# `read_frame`: one by one, from a file in which no frame can be torn.


def frames_read(data: bytes) -> tuple[list[Frame], Damage]:
    """All frames of a file, read one by one, and the damage that ends it."""
    file = MemoryDisk().create("a")
    file.write_at(0, data)
    frames: list[Frame] = []
    end = 0
    while True:
        found = read_frame(file, end, len(frames) + 1)
        if isinstance(found, Damage):
            return frames, found
        frames.append(found)
        end = found.end


@pytest.mark.long
@given(contents_lists)
def test_read_frame_agrees_with_scan(contents):
    data = file_of(*contents)
    assert tuple(frames_read(data)[0]) == scan_frames(data).frames
    data = file_of(*contents, size=0)
    assert tuple(frames_read(data)[0]) == scan_frames(data).frames


@pytest.mark.long
@given(contents_lists, st.integers(1, 255), st.data())
def test_read_frame_finds_a_changed_byte(contents, mask, data):
    file = file_of(*contents, size=0)
    at = data.draw(st.integers(0, len(file) - 1))
    frames, damage = frames_read(flip(file, at, mask))
    assert contents[: len(frames)] == [frame.contents for frame in frames]
    assert len(frames) < len(contents)
    assert damage.offset <= at


@pytest.mark.long
@given(contents_lists, st.data())
def test_read_frame_finds_a_cut(contents, data):
    file = file_of(*contents, size=0)
    size = data.draw(st.integers(0, len(file) - 1))
    frames, _ = frames_read(file[:size])
    assert tuple(frames) == scan_frames(file[:size]).frames


def test_read_frame_reasons():
    file = file_of(b"a" * 460, b"b")
    first = HEADER_SIZE + 460
    assert frames_read(flip(file, first))[1].reason == "the bytes between two frames are not zero"
    assert "the header" in frames_read(flip(file, 3))[1].reason
    assert "a frame does not match its checksum" in frames_read(flip(file, 40))[1].reason
    assert frames_read(file[:300])[1].reason == "the file ends inside a frame"
    twice = encode_frame(b"a", sequence=1, offset=0)
    assert "this is frame 1 where 2 should be" in frames_read(twice * 2)[1].reason


@pytest.mark.long
@given(
    st.binary(max_size=60),
    st.lists(st.sampled_from([b"x", bytes(511), bytes(512), bytes(700), b"y" * 600]), max_size=6),
    st.binary(max_size=9) | st.just(bytes(9)),
    st.integers(0, 1500),
)
def test_large_frame_is_the_same(head, pieces, tail, end):
    data, offset = b"".join([bytes(1024), *pieces]), frame_offset(end)
    parts = encode_large_frame(head, data, tail, sequence=5, offset=offset)
    assert b"".join(parts) == encode_frame(head + data + tail, sequence=5, offset=offset)
