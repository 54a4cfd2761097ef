"""Bugs planted in the core of `quorate proxy`."""

import fcntl

from quorate.client.core.engine.interface import DriverCall
from quorate.node.features.pubsub.history import History
from quorate.proxy.core.commands import writes
from quorate.proxy.core.connection.buffers import ClientBuffers
from quorate.proxy.core.connection.client import ProxyClient
from quorate.proxy.core.connection.invalidations import ClientInvalidations
from quorate.proxy.core.libraries.deadlines import Pipeline
from quorate.proxy.core.libraries.habits import ClientHabits
from quorate.proxy.core.links.late_messages import LateMessages, is_message
from quorate.proxy.core.takes import kinds
from quorate.proxy.core.takes.deliveries import Deliveries
from quorate.proxy.core.takes.recovery import Recovery
from quorate.proxy.core.takes.stream_entries import StreamEntries


def write_sent_again_at_its_timeout(patches):
    note_unanswered = ProxyClient.note_unanswered

    def retrying(self, call):
        request = call.request
        if request.commands[0][:1] == [b"APPEND"] and request.may_be_executed:
            call.link.submit(
                DriverCall(self.links.sender.request(request.commands, request.repeat))
            )
        note_unanswered(self, call)

    patches.setattr(ProxyClient, "note_unanswered", retrying)


def _forget_takes(deliveries):
    deliveries.current = []


def pop_of_a_client_that_left_is_dropped(patches):
    patches.setattr(Deliveries, "abandon", _forget_takes)


def each_reply_restarts_the_timeout_of_go_redis(patches):
    announce = ClientHabits.announce

    def timing_each_reply(self, *names):
        announce(self, *names)
        self.library = self.library._replace(times_whole_pipeline=False)

    patches.setattr(ClientHabits, "announce", timing_each_reply)


def subscriber_is_closed_before_its_writes_are_answered(patches):
    """A subscriber is closed only if it cannot resume, so no node keeps any messages here."""
    patches.setattr(History, "covers", lambda *_: False)
    patches.setattr(ProxyClient, "note_lost_pin", lambda self, _denial: self.end())


def invalidation_overtakes_its_value(patches):
    patches.setattr(ClientInvalidations, "expect_values", lambda _: None)


def backpressure_stalls_a_client_that_resends(patches):
    def wants_input(self):
        return self._input.unparsed_bytes < self._limit.backlog_bytes or self._execution.is_idle

    patches.setattr(ClientBuffers, "wants_input", property(wants_input))


def outage_rejects_messages(patches):
    patches.setattr(Pipeline, "reject_for_outage", Pipeline.reject)


def late_message_is_only_promised(patches):
    patches.setattr(LateMessages, "add", lambda *_: True)


def message_overtakes_late_ones(patches):
    patches.setattr(writes, "_wait_for_earlier_work", lambda *_: iter(()))


def message_in_doubt_is_published_again(patches):
    def repeating(self, backlog, write):
        for command in filter(is_message, write.commands if write.doubtful_session else []):
            self.add(backlog, command, write.profile)

    patches.setattr(LateMessages, "note_unanswered", repeating)


def short_take_is_answered_at_once(patches):
    patches.setattr(Pipeline, "safe_time_for", lambda _self, _take, now: now)


def undelivered_move_is_not_undone(patches):
    for kind in kinds._MOVE, kinds._BLOCKING_MOVE:
        patches.setattr(kind, "undo", lambda *_: None)


def undelivered_entries_are_forgotten(patches):
    patches.setattr(StreamEntries, "keep", lambda *_: None)


def _skip_resolving(patches, *, put_backs):
    """Lets recovery assume that takes, or put-backs, without a reply were not executed."""
    resolve = Recovery._resolve

    def assuming(self, record, *arguments):
        if record.has_taken != put_backs:
            return (yield from resolve(self, record, *arguments))
        record.note_unsent(record.command)
        return True

    patches.setattr(Recovery, "_resolve", assuming)


def recovery_skips_the_fence(patches):
    _skip_resolving(patches, put_backs=False)


def put_back_is_resent_under_a_new_number(patches):
    _skip_resolving(patches, put_backs=True)


def living_proxy_is_recovered(patches):
    """A new proxy ignores the locks on the journals."""
    patches.setattr(fcntl, "flock", lambda *_: None)
