"""Bugs planted in the core of `quorate.Redis`."""

from quorate.client.core.pipelines.client_state import ClientState
from quorate.client.core.pipelines.failover import Failover
from quorate.client.core.pipelines.sender import Sender


def batch_sent_again_with_new_numbers(patches):
    exchange = Failover.exchange
    seen = set()

    def renumbering(self, commands):
        name, *arguments = commands[0]
        if name == b"QUORATE.BATCH":
            session, token, seq, *rest = arguments
            if (session, token, seq) in seen:
                commands = [[name, session, token, b"%d" % (int(seq) + 1000), *rest]]
            seen.add((session, token, seq))
        return exchange(self, commands)

    patches.setattr(Failover, "exchange", renumbering)


def unanswered_batch_called_not_executed(patches):
    error_for = Sender.error_for

    def without_doubt(self, failure):
        self._is_in_doubt = False
        return error_for(self, failure)

    patches.setattr(Sender, "error_for", without_doubt)


def watched_keys_not_sent(patches):
    execute = ClientState._execute

    def forgetful(self, queue):
        self._watched = {}
        return execute(self, queue)

    patches.setattr(ClientState, "_execute", forgetful)
