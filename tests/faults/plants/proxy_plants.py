"""Bugs planted in the core of `quorate proxy`."""

from quorate.client.core.engine.interface import DriverCall
from quorate.proxy.core.client import ProxyClient


def write_sent_again_at_its_timeout(patches):
    resume = ProxyClient._resume

    def retrying(self, result):
        if isinstance(result, Exception) and self._pending and self.deadline is not None:
            link, call = self._pending
            if call.request.commands[0][:1] == [b"APPEND"] and call.request.may_be_executed:
                link.submit(
                    DriverCall(self.sender.request(call.request.commands, call.request.repeat))
                )
        resume(self, result)

    patches.setattr(ProxyClient, "_resume", retrying)


def pop_of_a_client_that_left_is_dropped(patches):
    patches.setattr(ProxyClient, "_put_back", lambda *_: None)
