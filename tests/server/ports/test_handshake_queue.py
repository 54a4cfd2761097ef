"""The order of pending TLS handshakes. A handshake's name starts with its address, one letter."""

from quorate.server.ports.handshake_queue import REPLACEMENT_PERIOD_S, STALL_S, HandshakeQueue

PLACES = 4
"""One address may begin three handshakes."""


def queue_with(hellos):
    queue = HandshakeQueue(PLACES)
    say_hello(queue, hellos)
    return queue


def say_hello(queue, names):
    for name in names.split():
        queue.add(name, name[0])
        queue.input_arrived(name)


def test_addresses_take_turns_and_begin_their_newest():
    assert queue_with("a1 a2 a3 b1").take_batch(3, 0) == (["a3", "b1", "a2"], [])


def test_begun_handshake_continues_first_but_only_in_its_turn():
    queue = queue_with("a1 a2")
    queue.take_batch(9, 0)
    say_hello(queue, "a3 b1")
    queue.input_arrived("a1")
    queue.input_arrived("a2")
    assert queue.take_batch(3, 0).steps == ["a1", "b1", "a2"]


def test_begun_handshake_is_dropped_last():
    """A storm made the node drop each handshake just before it was complete."""
    queue = queue_with("b1 a1")
    queue.take_batch(9, 0)
    say_hello(queue, "a2 a3")
    assert queue.first_to_drop() == "a2"


def test_slow_address_waits_for_its_own_handshakes_only():
    queue = queue_with("a1 a2 a3 a4 a5 a6")
    assert queue.take_batch(9, 0) == (["a6", "a5", "a4"], [])
    say_hello(queue, "b1")
    assert queue.take_batch(9, 0) == (["b1"], [])
    queue.discard("b1")
    for name in ("a6", "a5", "a4"):
        queue.input_arrived(name)
    assert queue.take_batch(9, 2 * STALL_S) == (["a6", "a5", "a4"], []), "the node was slow"
    queue.discard("a6")
    assert queue.take_batch(9, 2 * STALL_S) == (["a3"], [])


def test_stalled_handshakes_do_not_lock_out_their_own_address():
    queue = queue_with("a1 a2 a3")
    queue.take_batch(9, 0)
    say_hello(queue, "a4 a5")
    assert queue.take_batch(9, STALL_S / 2) == ([], [])
    assert queue.has_input
    # Replacing all at once would never let a client finish that is only very busy.
    assert queue.take_batch(9, STALL_S) == (["a5"], ["a3"])
    assert queue.take_batch(9, STALL_S + REPLACEMENT_PERIOD_S) == (["a4"], ["a2"])


def test_many_addresses_do_not_lock_out_another():
    queue = queue_with("a1 b1 c1 d1")
    queue.take_batch(9, 0)
    say_hello(queue, "e1")
    assert queue.take_batch(9, 0) == (["e1"], ["a1"])
    assert len(queue) == PLACES
