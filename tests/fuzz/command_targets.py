"""The target for the state machine: any words as arguments of any command on the data."""

from functools import cache
from itertools import islice

from tests.fuzz.choices import Choices
from tests.fuzz.drawn_calls import draw_call, first_calls
from tests.kv.server import Server

from quorate.kv.catalogue import COMMANDS
from quorate.kv.formats.entries import LoggedCommand, SetMaxMemory, decode_reply, encode_request
from quorate.kv.formats.snapshot import SECTION_BYTES
from quorate.protocol.replies import ErrorReply
from quorate.wire.resp_reply import encode_reply

_NAMES = (*sorted(COMMANDS), *(b"RENAME", b"MOVE", b"COPY", b"PEXPIRE", b"HPEXPIRE") * 4)
_MOST_CALLS = 100


@cache
def _first_state():
    server = Server()
    for words in first_calls():
        server.write(*words)
        if words[1] == b"set:128":  # so that a snapshot pauses among the keys
            server.write("SET", "long", bytes(SECTION_BYTES))
    server.machine.apply(encode_request(SetMaxMemory("", 2**40)))  # then digests cover the size
    return server, [*server.machine.snapshot()]


def _execute(server, words, database, pause_ms):
    """Returns the reply, and checks that reads and failures change nothing."""
    server.now_ms += pause_ms
    server.enter()
    before = server.machine.digest()
    reply = server.machine.apply(encode_request(LoggedCommand(database, "", words)))
    decoded = decode_reply(reply)
    command = COMMANDS[words[0]]
    if (isinstance(decoded, ErrorReply) and not command.is_scripting) or not command.is_write:
        assert server.machine.digest() == before, words
    for protocol in (2, 3):
        encode_reply(decoded, protocol)
    return reply


def commands(data: bytes) -> None:
    """Each call has a reply, and the same one after a restore from a snapshot begun before it."""
    choices, (first, sections) = Choices(data), _first_state()
    server, calls_left = first.restored(sections), _MOST_CALLS
    while calls_left > 0 and not choices.are_over:
        twin, digest = server.restored([]), server.machine.digest()
        snapshot, sections, done = server.machine.snapshot(), [], []
        while len(done) < 20 and not choices.are_over:
            words = draw_call(choices, COMMANDS[choices.pick(_NAMES)], server.now_ms)
            database, pause_ms = choices.below(8) // 7, choices.pick((0, 0, 1, 2, 500))
            done.append((words, database, pause_ms, _execute(server, words, database, pause_ms)))
            sections += islice(snapshot, choices.below(6) // 5)
            server.machine.free()
        for section in (*sections, *snapshot):
            twin.machine.restore(section)
        assert twin.machine.digest() == digest
        for words, database, pause_ms, reply in done:
            twin.now_ms += pause_ms
            twin.enter()
            assert (
                twin.machine.apply(encode_request(LoggedCommand(database, "", words))) == reply
            ), words
        assert twin.machine.digest() == server.machine.digest()
        calls_left -= len(done)
    assert server.restart().machine.digest() == server.machine.digest()
