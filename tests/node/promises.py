"""What the protocol promises to plain connections that append to one key and read it."""

import re

import hiredis


class Sent:
    """One command of a connection, on the key that all of them use.

    Args:
        token: what it appends, such as `<7>`, never the same twice; empty for a read.
        at: when it was sent.
    """

    def __init__(self, token, at):
        self.token = token
        self.at = at
        self.is_answered = False
        self.reply = None

    def answer(self, reply):
        """Records its reply."""
        self.is_answered = True
        self.reply = reply

    @property
    def code(self):
        """The code of the error reply; None for any other reply."""
        if not isinstance(self.reply, hiredis.ReplyError):
            return None
        return str(self.reply).partition(" ")[0]


def check_promises(value, connections):
    """Checks the promises of the protocol to plain connections, given the final value.

    Args:
        value: of the key that all have appended to.
        connections: what each connection has sent, in order.
    """
    present = re.findall(rb"<\d+>", value or b"")
    place = {token: position for position, token in enumerate(present)}
    assert len(place) == len(present), "each write takes effect at most once"
    length = 0
    length_after = {token: (length := length + len(token)) for token in present}
    for commands in connections:
        written = [place[sent.token] for sent in commands if sent.token in place]
        assert written == sorted(written), "in the order sent"
        acknowledged = []
        for position, sent in enumerate(commands):
            if not sent.is_answered:
                continue
            if not sent.token and sent.code is None:
                seen = set(re.findall(rb"<\d+>", sent.reply or b""))
                assert seen.issuperset(acknowledged), "a read sees the writes before it"
                assert not seen & {after.token for after in commands[position:]}, "none behind it"
                assert (value or b"").startswith(sent.reply or b""), "what was read was true then"
            elif not sent.token:
                assert sent.code == "UNAVAILABLE"
            elif sent.code is None:
                assert sent.reply == length_after[sent.token], "acknowledged, so executed, here"
                acknowledged.append(sent.token)
            elif sent.code == "NOTEXECUTED":
                assert sent.token not in place
            else:
                assert sent.code == "UNKNOWN"
