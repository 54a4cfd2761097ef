"""A node that discards its state for another node's, with a crash at each step."""

import contextlib
import itertools
import random

from tests.storage.test_disaster import SEGMENT_SIZE, survivor

from quorate.protocol.status import Quarantine
from quorate.simulator.machines.memory_disk import MemoryDisk, StoppedError
from quorate.storage.adoption import discard_state
from quorate.storage.identity import Adoption
from quorate.storage.restart import last_index
from quorate.storage.store import Store

CHOICE = Adoption(1_000, 1)


def test_a_choice_is_recorded_only_without_the_old_state_and_the_vote_and_log_stay():
    for operations in itertools.count():
        disk = MemoryDisk()
        store = survivor(disk)
        store.sync()
        store.mark_quarantined(Quarantine("it differs", awaits_adoption=True))
        disk.kill()
        disk.stop_after(operations)
        with contextlib.suppress(StoppedError):
            discard_state(disk, CHOICE, segment_size=SEGMENT_SIZE)
        disk.crash(random.Random(operations))
        store = Store.open(disk, segment_size=SEGMENT_SIZE)
        state = store.take_durable_state()
        assert (state.term, state.voted_for, last_index(state)) == (4, 3, 6)
        assert state.snapshot_is_lost or store.quarantine
        if store.identity.adoption == CHOICE:
            assert (state.snapshot_is_lost, store.quarantine) == (True, None)
            return
