"""Bugs planted in the core of `quorate.Redis`."""

from quorate.client.core.pipelines.client_state import Conversation
from quorate.client.core.pipelines.failover import Route
from quorate.client.core.pipelines.sender import Courier


def batch_sent_again_with_new_numbers(patches):
    exchange = Route.exchange
    seen = set()

    def renumbering(self, commands):
        name, *arguments = commands[0]
        if name == b"QUORATE.BATCH":
            session, token, seq, *rest = arguments
            if (session, token, seq) in seen:
                commands = [[name, session, token, b"%d" % (int(seq) + 1000), *rest]]
            seen.add((session, token, seq))
        return exchange(self, commands)

    patches.setattr(Route, "exchange", renumbering)


def unanswered_batch_called_not_executed(patches):
    error_for = Courier.error_for

    def without_doubt(self, failure):
        self._is_in_doubt = False
        return error_for(self, failure)

    patches.setattr(Courier, "error_for", without_doubt)


def watched_keys_not_sent(patches):
    execute = Conversation._execute

    def forgetful(self, queue):
        self._watched = {}
        return execute(self, queue)

    patches.setattr(Conversation, "_execute", forgetful)
