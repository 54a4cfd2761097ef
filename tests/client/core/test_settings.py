import copy
import math
import random

import msgspec
import pytest

from quorate.client.clerk.base import route_to
from quorate.client.connection.access import Access
from quorate.client.core.backoff import Backoff
from quorate.client.core.settings import ClerkSettings


@pytest.mark.parametrize("name", sorted({*ClerkSettings.__struct_fields__} - {"learns_servers"}))
def test_numbers_must_be_positive(name):
    with pytest.raises(ValueError, match=name):
        msgspec.convert({name: 0}, ClerkSettings)


def test_floats_become_integers():
    settings = ClerkSettings(connect_timeout_us=2e6, reply_timeout_us=math.inf)
    assert type(settings.connect_timeout_us) is type(settings.reply_timeout_us) is int
    assert settings.connect_timeout_us == 2_000_000
    assert 20 * 86_400_000 < settings.reply_timeout_us // 1000 < 2**31  # what `poll` can wait


def test_fields_of_a_subclass_are_left_alone():
    class OwnSettings(ClerkSettings, frozen=True):
        pause_s: float = 2.5

    assert OwnSettings().pause_s == 2.5


def test_backoff_bounds_are_in_order():
    with pytest.raises(ValueError, match="backoff_max_us"):
        ClerkSettings(backoff_min_us=10, backoff_max_us=9)


def test_backoff_range():
    rng = random.Random(1)
    drawn = []
    for _ in range(200):
        backoff = Backoff(minimum_us=10, maximum_us=45, rng=rng)
        drawn.append([backoff.next_us() for _ in range(5)])
    for waits, bound in zip(zip(*drawn, strict=True), [10, 20, 40, 45, 45], strict=True):
        assert (min(waits), max(waits)) == ((bound + 1) // 2, bound)


def test_backoff_reset():
    backoff = Backoff(minimum_us=10, maximum_us=1000, rng=random.Random(1))
    for _ in range(6):
        backoff.next_us()
    backoff.reset()
    assert backoff.next_us() <= 10


def test_reply_timeout_that_is_set_holds_even_if_it_equals_the_default():
    def hedges(settings):
        return route_to(("db1:7001",), Access(), settings)[0].hedges

    assert hedges(ClerkSettings())
    assert hedges(copy.deepcopy(ClerkSettings(window=8)))
    assert not hedges(ClerkSettings(reply_timeout_us=5_000_000))
