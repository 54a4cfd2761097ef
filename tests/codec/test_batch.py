import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.support.decoding import check_refused_or_valid

from quorate.codec.batch import (
    OpenedSession,
    OpenSession,
    Refusal,
    RefusedSession,
    Submission,
    SubmissionOutcomes,
    decode_batch,
    decode_results,
    encode_batch,
    encode_results,
    is_valid_batch,
)
from quorate.codec.errors import DecodeError
from quorate.replica.submissions import operation_bytes

numbers = st.integers(0, 2**63 - 1)
commands = st.lists(st.binary(max_size=40), max_size=6).map(tuple)
operations = st.one_of(
    st.builds(
        Submission,
        session=numbers,
        acked=numbers,
        first_seq=numbers,
        commands=commands,
        owner=numbers,
    ),
    st.builds(OpenSession, owner=numbers, incarnation=numbers),
)
outcomes = st.lists(st.one_of(st.binary(max_size=40), st.sampled_from(Refusal)), max_size=6)
results = st.one_of(
    st.builds(OpenedSession, session=numbers),
    st.builds(RefusedSession, reason=st.sampled_from(Refusal)),
    st.builds(SubmissionOutcomes, outcomes=outcomes.map(tuple)),
)


@pytest.mark.long
@given(st.lists(operations, max_size=6).map(tuple))
def test_batch_round_trip(batch):
    assert decode_batch(encode_batch(batch)) == batch


@pytest.mark.long
@given(st.lists(results, max_size=6).map(tuple))
def test_results_round_trip(batch):
    assert decode_results(encode_results(batch)) == batch


def test_refusal_keeps_its_type():
    sent = (SubmissionOutcomes((Refusal.STALE, b"")), RefusedSession(Refusal.SUPERSEDED))
    first, second = decode_results(encode_results(sent))
    assert isinstance(first, SubmissionOutcomes)
    assert isinstance(first.outcomes[0], Refusal)
    assert isinstance(second, RefusedSession)
    assert second.reason is Refusal.SUPERSEDED


def test_equal_batches_have_equal_bytes():
    # Followers compare and store the bytes, never the values.
    first = (Submission(1, 2, 3, (b"a", b"b")), OpenSession(1, 2))
    second = (Submission(1, 2, 3, (b"a", b"b")), OpenSession(owner=1, incarnation=2))
    assert encode_batch(first) == encode_batch(second)


@pytest.mark.long
@given(
    st.integers(1, 2**31),
    st.lists(st.binary(max_size=300), max_size=6).map(tuple),
)
def test_operation_size_estimate(number, commands):
    for operation in (
        Submission(number, number, number, commands, owner=number),
        OpenSession(owner=number, incarnation=number),
    ):
        encoded = len(encode_batch((operation,)))
        assert encoded <= operation_bytes(operation) <= encoded + 32 + 4 * len(commands)


@pytest.mark.long
@given(st.lists(operations, min_size=1, max_size=3).map(tuple), st.data())
def test_truncated_batch_is_refused(batch, data):
    encoded = encode_batch(batch)
    length = data.draw(st.integers(0, len(encoded) - 1))
    with pytest.raises(DecodeError, match="not a batch of operations"):
        decode_batch(encoded[:length])


@pytest.mark.long
@given(st.binary(max_size=60))
def test_any_bytes_are_refused_or_valid(data):
    check_refused_or_valid(data, decode_batch, encode_batch)
    check_refused_or_valid(data, decode_results, encode_results)


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\xc1",
        b"\x90\x90",  # a surplus byte
        b"\xdd\xff\xff\xff\xff",  # 2^32 - 1 operations
        b"\x91\x95\x01\x01\x01\x01\xdd\xff\xff\xff\xff",  # 2^32 - 1 commands
        b"\x91\x95\x01\x01\x01\x01\x91\xc6\xff\xff\xff\xff",  # a command of 4 GiB
        b"\x91\x93\x63\x01\x01",  # an unknown operation
        b"\x91\x95\x01\x01\x01\x01\x91\xa1x",  # text for bytes
        b"\x91" * 100_000,
    ],
)
def test_invalid_batch_is_refused(data):
    with pytest.raises(DecodeError, match="not a batch of operations"):
        decode_batch(data)
    assert not is_valid_batch(data)


@pytest.mark.long
@given(st.lists(operations, max_size=3).map(tuple), st.data())
def test_valid_batch_can_be_decoded(batch, data):
    """A leader appends what it finds valid, and then every server has to decode it."""
    encoded = encode_batch(batch)
    opened = sum(isinstance(operation, OpenSession) for operation in batch)
    assert is_valid_batch(encoded) == (opened <= 1)
    at = data.draw(st.integers(0, len(encoded) - 1))
    changed = encoded[:at] + data.draw(st.binary(max_size=3)) + encoded[at + 1 :]
    if is_valid_batch(changed):
        decode_batch(changed)


@pytest.mark.parametrize("data", [b"", b"\xc1", b"\x91\x92\x02\x63", b"\x91\x92\x03\x91\x63"])
def test_invalid_result_is_refused(data):
    with pytest.raises(DecodeError, match="not the results of a batch"):
        decode_results(data)


@pytest.mark.parametrize("operation", [Submission(1, 0, 1, ()), OpenSession()])
@pytest.mark.parametrize("depth", [0, 500, 5000])
def test_surplus_elements_are_refused(operation, depth):
    """1. A server forwards a batch with a surplus element, nested nearly as deep as the stack
    allows. 2. The leader can decode it and appends it to the log. 3. A server applies it a few
    calls deeper in its stack, cannot decode it, and stops, at every start.
    """
    encoded = encode_batch((operation,))
    fields = encoded[1] & 0x0F
    surplus = b"\x91" * depth + b"\xc0"
    with pytest.raises(DecodeError):
        decode_batch(b"\x91" + bytes([0x90 + fields + 1]) + encoded[2:] + surplus)
