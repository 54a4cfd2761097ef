"""The search for the feeds of a key, beside one that tries every feed."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.kv.data.feed_definition import Feed
from quorate.kv.data.feeds import FeedTable

pytestmark = pytest.mark.long

names = st.text("ab", max_size=4).map(str.encode)


@given(prefixes=st.lists(names, max_size=10), key=names)
def test_search_finds_the_feeds_that_cover_a_key(prefixes, key):
    feeds = [Feed(b"%d" % number, prefix, 1) for number, prefix in enumerate(prefixes)]

    def covering(key):
        return [feed for feed in feeds if key.startswith(feed.prefix)]

    table = FeedTable(feeds)
    assert sorted(table.covering(key), key=feeds.index) == covering(key)
    assert table.most_per_key == max((len(covering(each)) for each in prefixes), default=0)
