from benchmarks.harness.fencing.resource import Write, judge


def write(*, granted, token, arrived, checked=None, is_accepted=True):
    return Write(0, granted, checked or granted, token, arrived, is_accepted)


def test_refused_write_of_a_paused_holder_breaks_no_promise():
    late = write(granted=1, token=1, arrived=6, is_accepted=False)
    verdict = judge([write(granted=4, token=2, arrived=5), late], end_s=8)
    assert (verdict.grants, verdict.stale_refused, verdict.longest_pause_s) == (2, 1, 3)
    assert verdict.broken_promises == []


def test_stale_write_is_found_whatever_its_token():
    def broken(late_token):
        late = write(granted=1, token=late_token, arrived=6)
        return judge([write(granted=4, token=2, arrived=5), late], end_s=8).broken_promises

    assert broken(2) == ["stale writes accepted: 1", "repeated tokens: 1"]
    assert broken(3) == ["stale writes accepted: 1", "falling tokens: 1"]


def test_holder_that_passes_a_check_after_the_next_grant_overlaps():
    first = write(granted=1, checked=3, token=None, arrived=4)
    verdict = judge([first, write(granted=2, token=None, arrived=5)], end_s=8)
    assert verdict.broken_promises == ["overlaps of holders: 1"]


def test_refusal_of_the_newest_holder_is_found():
    newest = write(granted=3, token=1, arrived=4, is_accepted=False)
    verdict = judge([write(granted=1, token=2, arrived=2), newest], end_s=8)
    assert verdict.broken_promises == ["current writes rejected: 1", "falling tokens: 1"]
