"""The steps of defragmentation, without a server's schedule."""

from quorate.defragmentation import Mover


def defragment(move):
    mover = Mover()
    for _ in range(2):
        yield from move(mover)
        yield from mover.end_round()


def defragment_for_ever(machine):
    while True:
        yield from defragment(machine.move)
