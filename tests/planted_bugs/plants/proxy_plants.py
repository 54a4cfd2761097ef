"""Bugs planted in the core of `quorate proxy`."""

from quorate.client.core.engine.interface import DriverCall
from quorate.proxy.core.buffers import ClientBuffers
from quorate.proxy.core.client import ProxyClient
from quorate.proxy.core.habits import ClientHabits
from quorate.proxy.core.invalidations import ClientInvalidations
from quorate.proxy.core.undelivered import Undelivered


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


def pop_of_a_client_that_left_is_dropped(patches):
    patches.setattr(ProxyClient, "_put_back", lambda *_: None)


def each_reply_restarts_the_timeout_of_go_redis(patches):
    announce = ClientHabits.announce

    def timing_each_reply(self, *names):
        announce(self, *names)
        self.library = self.library._replace(times_whole_pipeline=False)

    patches.setattr(ClientHabits, "announce", timing_each_reply)


def subscriber_is_closed_before_its_writes_are_answered(patches):
    patches.setattr(ProxyClient, "note_lost_pin", ProxyClient.end)


def invalidation_overtakes_its_value(patches):
    patches.setattr(ClientInvalidations, "expect_values", lambda _: None)


def backpressure_stalls_a_client_that_resends(patches):
    def wants_input(self):
        return self._input.unparsed_bytes < self._limit.backlog_bytes or self._execution.is_idle

    patches.setattr(ClientBuffers, "wants_input", property(wants_input))


def undelivered_move_is_not_undone(patches):
    patches.setattr(Undelivered, "_undo", lambda *_: None)


def undelivered_entries_are_forgotten(patches):
    patches.setattr(Undelivered, "_keep_entries", lambda *_: None)
