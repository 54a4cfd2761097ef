"""Sends the same commands to a node and to a real Redis, and makes calls from Redis's docs."""

import hiredis
from tests.node.memory_cluster import SECOND


def plain(reply):
    """Returns a reply with errors as text."""
    if isinstance(reply, list):
        return [plain(each) for each in reply]
    return str(reply) if isinstance(reply, hiredis.ReplyError) else reply


def as_dict(pairs):
    return dict(zip(pairs[::2], pairs[1::2], strict=True))


class Both:
    """One connection to Quorate and one to Redis."""

    def __init__(self, cluster, connect):
        self.cluster, self.redis = cluster, connect()
        self.client = cluster.leader.connect(f"host-{cluster.now}:1")

    def close(self):
        self.client.close()
        self.redis.close()

    def ours(self, *words):
        self.client.send(*words)
        self.cluster.run(SECOND // 1000)
        while not (replies := self.client.take_replies()):  # after failed logins
            assert not self.client.is_closed
            self.cluster.run(SECOND // 10)
        return plain(replies[0])

    def each(self, *words):
        return self.ours(*words), plain(self.redis.execute(*words))

    def __call__(self, *words):
        ours, theirs = self.each(*words)
        assert ours == theirs, words
        return ours


def variants(argument):
    """Returns ways to write an argument of `COMMAND DOCS`. `KEY` and `NUMKEYS` are left open."""
    argument = as_dict(argument)
    inner = argument.get(b"arguments", [])
    match argument[b"type"]:
        case b"pure-token":
            found = [[]]
        case b"oneof":
            found = [words for each in inner for words in variants(each)]
        case b"block":
            found = sequences(inner)
        case b"key":
            found = [["KEY"]]
        case _:
            found = [["NUMKEYS" if argument[b"name"] == b"numkeys" else "1"]]
    flags = argument.get(b"flags", [])
    if b"multiple" in flags and b"multiple_token" not in flags:
        found += [words * 2 for words in found]
    if b"token" in argument:
        found = [[argument[b"token"].decode(), *words] for words in found]
    return [[], *found] if b"optional" in flags else found


def sequences(arguments):
    """Returns the shortest way to write arguments, and those that differ in one argument."""
    choices = [variants(each) for each in arguments]
    shortest = [each[0] for each in choices]
    others = [
        [*shortest[:position], words, *shortest[position + 1 :]]
        for position, each in enumerate(choices)
        for words in each[1:]
    ]
    return [[word for words in parts for word in words] for parts in (shortest, *others)]


def calls_of(redis, name):
    """Yields calls of a command with each of its options, and with different keys."""
    docs = as_dict(redis.execute("COMMAND", "DOCS", name)[1])
    for words in sequences(docs.get(b"arguments", [])):
        filled = [
            {"KEY": f"key-{position}", "NUMKEYS": str(words[position:].count("KEY"))}.get(
                word, word
            )
            for position, word in enumerate(words)
        ]
        yield [*name.split("|"), *filled]
