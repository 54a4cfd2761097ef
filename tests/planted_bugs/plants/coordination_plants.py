"""Planted bugs of locks and change feeds."""

import hashlib

import msgspec

from quorate.client.core.clerk.transactions import TransactionRun
from quorate.client.core.coordination import scripts
from quorate.client.core.coordination.keeper import LeaseKeeper
from quorate.client.core.feeds.reader import FeedReader
from quorate.kv.data.feeds import FeedStreams
from quorate.kv.data.tokens import Tokens


def change_lock_script(patches, old, new):
    assert old in scripts.LOCK_SCRIPT
    script = scripts.LOCK_SCRIPT.replace(old, new)
    digest = hashlib.sha1(script, usedforsecurity=False).hexdigest().encode()
    patches.setattr(scripts, "LOCK_SCRIPT", script)
    patches.setattr(scripts, "_LOCK_SHA", digest)


def token_is_only_the_date(patches):
    """Two grants in one millisecond get one token."""
    patches.setattr(Tokens, "take", lambda _tokens, date_ms: date_ms * 1000)


def lease_ends_early(patches):
    change_lock_script(patches, b"leases, now + ttl,", b"leases, now + math.floor(ttl / 2),")


def lease_counts_from_the_reply(patches):
    answered = LeaseKeeper.answered

    def answered_at_once(self, call, result, now):
        answered(self, msgspec.structs.replace(call, sent_at=now), result, now)

    patches.setattr(LeaseKeeper, "answered", answered_at_once)


def last_waiter_is_served_first(patches):
    change_lock_script(patches, b"'LPOP', queue", b"'RPOP', queue")


def commit_ignores_a_lost_lock(patches):
    """The lock is checked by a read, and may be lost between that read and the commit."""
    patches.setattr(TransactionRun, "watch", lambda *_: None)


def feed_lacks_expiries(patches):
    record = FeedStreams.record

    def record_others(self, event, *change):
        return 0 if event == b"expired" else record(self, event, *change)

    patches.setattr(FeedStreams, "record", record_others)


def reader_skips_trimmed_changes(patches):
    patches.setattr(FeedReader, "_check_sequence", lambda *_: None)


def consumer_ignores_a_moved_position(patches):
    patches.setattr(TransactionRun, "add_reading", lambda *_: None)
