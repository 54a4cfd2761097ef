"""A window of checksums keeps each at its index, and stays bounded."""

from quorate.replica.checksums import KEPT_CHECKSUMS, Window


def checksums(start, stop):
    return b"".join(index.to_bytes(4) for index in range(start, stop))


def test_repeated_checksums_are_skipped_and_a_gap_drops_the_earlier_ones():
    window = Window()
    for start, stop in ((5, 9), (7, 12), (2, 4), (12, 13)):
        window.add(start, checksums(start, stop))
    assert window.between(5, 100) == checksums(5, 13)
    assert window.at(4) == window.at(13) == b""
    window.add(20, checksums(20, 22))
    assert (window.at(12), window.between(20, 22)) == (b"", checksums(20, 22))


def test_only_the_latest_are_kept():
    window = Window()
    for start in range(1, 3 * KEPT_CHECKSUMS, 4_000):
        window.add(start, checksums(start, start + 4_000))
        assert window.next_index - window.first_index <= 2 * KEPT_CHECKSUMS
    first = window.next_index - KEPT_CHECKSUMS
    assert window.between(first, window.next_index) == checksums(first, window.next_index)
