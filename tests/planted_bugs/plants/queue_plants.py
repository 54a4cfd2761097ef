"""Planted bugs of blocking commands, messages and tracking."""

from quorate.kv.data.events.records import Published
from quorate.node.features.blocking.attempts import Attempts
from quorate.node.features.blocking.queues import WaitQueues
from quorate.node.features.pubsub.broker import Broker
from quorate.node.features.pubsub.subscriber_counts import CountWriter
from quorate.node.features.tracking.outbox import InvalidationOutbox
from quorate.node.features.tracking.trackers import Trackers
from quorate.node.features.tracking.unapplied import UnappliedWrites


def element_lost_with_closed_connection(patches):
    patches.setattr(Attempts, "discard", lambda *_: None)


def waiter_misses_a_push(patches):
    patches.setattr(WaitQueues, "take_event", lambda *_: None)


def subscription_outlasts_a_snapshot(patches):
    """The node keeps its subscribers, although it has skipped the entries with some messages."""
    counted = CountWriter.counted

    def ignore_other_writes(self, event, now):
        if event.token:
            counted(self, event, now)

    patches.setattr(Broker, "machine_replaced", lambda *_: None)
    patches.setattr(CountWriter, "counted", ignore_other_writes)


def message_delivered_again_after_a_replay(patches):
    """The messages of the log that a node replays wait for its first subscriber."""
    build, take_event, changed = Broker.__init__, Broker.take_event, Broker._changed

    def note_end_of_log(self, parts):
        build(self, parts)
        self.replays_to, self.replayed = parts.replica.raft.last_index, []

    def keep_replayed(self, event, now):
        if isinstance(event, Published) and self._replica.state.last_applied <= self.replays_to:
            self.replayed.append(event)
        else:
            take_event(self, event, now)

    def deliver_replayed(self, *change):
        changed(self, *change)
        while self.replayed:
            take_event(self, self.replayed.pop(0), 0)

    patches.setattr(Broker, "__init__", note_end_of_log)
    patches.setattr(Broker, "take_event", keep_replayed)
    patches.setattr(Broker, "_changed", deliver_replayed)


def _miscount_resumed_messages(patches, error):
    """The node misreads how many messages a subscriber has received since its position."""
    follow = Broker.follow

    def miscounting(self, connection, start):
        follow(self, connection, start and (*start[:2], max(0, start[2] + error)))

    patches.setattr(Broker, "follow", miscounting)


def resuming_skips_a_message(patches):
    _miscount_resumed_messages(patches, 1)


def resuming_repeats_a_message(patches):
    _miscount_resumed_messages(patches, -1)


def follower_answers_before_it_invalidates(patches):
    patches.setattr(UnappliedWrites, "screen", lambda _, reports: reports)


def reply_leaves_before_the_invalidations_of_a_pool(patches):
    patches.setattr(InvalidationOutbox, "_put_first", lambda *_, **__: None)


def reads_are_not_tracked(patches):
    patches.setattr(Trackers, "_add_keys", lambda *_: None)
