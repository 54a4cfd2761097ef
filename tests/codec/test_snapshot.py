import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.support.decoding import check_refused_or_valid

from quorate.codec.errors import DecodeError
from quorate.codec.snapshot import (
    SnapshotEnd,
    SnapshotHeader,
    decode_snapshot_end,
    decode_snapshot_header,
    encode_snapshot_record,
)
from quorate.raft.configuration import Configuration, Member
from quorate.raft.snapshot import SnapshotMetadata

numbers = st.integers(0, 2**63 - 1)
members = st.builds(
    Member, id=numbers, peer_address=st.text(max_size=9), client_address=st.text(max_size=9)
)
headers = st.builds(
    SnapshotHeader,
    format_version=numbers,
    metadata=st.builds(
        SnapshotMetadata,
        index=numbers,
        term=numbers,
        time_ms=numbers,
        configuration=st.builds(Configuration, voters=st.lists(members, max_size=5).map(tuple)),
    ),
)
ends = st.builds(SnapshotEnd, sections=numbers, checksum=numbers)


@pytest.mark.long
@given(headers)
def test_header_round_trip(header):
    assert decode_snapshot_header(encode_snapshot_record(header)) == header


@pytest.mark.long
@given(ends)
def test_end_round_trip(end):
    assert decode_snapshot_end(encode_snapshot_record(end)) == end


@pytest.mark.long
@given(headers, ends)
def test_header_and_end_differ(header, end):
    with pytest.raises(DecodeError, match="not the header of a snapshot"):
        decode_snapshot_header(encode_snapshot_record(end))
    with pytest.raises(DecodeError, match="not the end of a snapshot"):
        decode_snapshot_end(encode_snapshot_record(header))


@pytest.mark.long
@given(headers, st.data())
def test_truncated_header_is_refused(header, data):
    encoded = encode_snapshot_record(header)
    with pytest.raises(DecodeError):
        decode_snapshot_header(encoded[: data.draw(st.integers(0, len(encoded) - 1))])


@pytest.mark.long
@given(st.binary(max_size=60))
def test_any_bytes_are_refused_or_valid(data):
    check_refused_or_valid(data, decode_snapshot_header, encode_snapshot_record)
    check_refused_or_valid(data, decode_snapshot_end, encode_snapshot_record)


@pytest.mark.parametrize("decode", [decode_snapshot_header, decode_snapshot_end])
@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\xc1",
        b"garbage",
        b"\x90",  # no fields
        b"\x93\x63\x01\x01",  # an unknown type
        b"\x93\x02\x01\x01\x00",  # a surplus byte
        b"\xdd\xff\xff\xff\xff",  # 2^32 - 1 fields
    ],
)
def test_garbage_is_refused(decode, data):
    with pytest.raises(DecodeError):
        decode(data)
