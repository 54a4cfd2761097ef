"""Bugs planted in the core of `quorate.Redis`."""

from quorate.client.core.pipelines.batches import LinkBatches
from quorate.client.core.pipelines.client_state import ClientState
from quorate.client.core.pipelines.requests import LinkRequest


def batch_sent_again_with_new_numbers(patches):
    send_batch = LinkBatches._send_batch

    def renumbering(self, batch, now):
        if batch.is_in_doubt:
            batch.seq += 1000
            batch.session.next_seq += 1000
        send_batch(self, batch, now)

    patches.setattr(LinkBatches, "_send_batch", renumbering)


def unanswered_batch_called_not_executed(patches):
    patches.setattr(LinkRequest, "may_be_executed", False)


def watched_keys_not_sent(patches):
    execute = ClientState._execute

    def forgetful(self, queue):
        self._watched = {}
        return execute(self, queue)

    patches.setattr(ClientState, "_execute", forgetful)
