"""Bugs planted in the core of `quorate.Redis`."""

from quorate.client.core.pipelines.client_state import ClientState
from quorate.client.core.pipelines.link import CommandLink


def batch_sent_again_with_new_numbers(patches):
    send_batch = CommandLink._send_batch

    def renumbering(self, batch):
        if batch.is_in_doubt:
            batch.seq += 1000
            batch.session.next_seq += 1000
        send_batch(self, batch)

    patches.setattr(CommandLink, "_send_batch", renumbering)


def unanswered_batch_called_not_executed(patches):
    leave = CommandLink._leave

    def without_doubt(self, request, error):
        leave(self, request, error)
        request.may_be_executed = False

    patches.setattr(CommandLink, "_leave", without_doubt)


def watched_keys_not_sent(patches):
    execute = ClientState._execute

    def forgetful(self, queue):
        self._watched = {}
        return execute(self, queue)

    patches.setattr(ClientState, "_execute", forgetful)
