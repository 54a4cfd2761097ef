"""Runs work in slices, as a node does."""

from quorate.slices import Slicer


class EveryPausePoint:
    """Ends the slice at each pause point."""

    def begin(self):
        pass

    def is_over(self, **_):
        return True


def run_in_slices(work, between=lambda: None):
    """Returns the result of the work and the number of pauses. Calls `between` in each."""
    results, pauses = [], 0
    slicer = Slicer(EveryPausePoint())
    slicer.run(lambda: results.append(work()))
    while slicer.is_paused:
        pauses += 1
        between()
        slicer.resume()
    return results[0], pauses
