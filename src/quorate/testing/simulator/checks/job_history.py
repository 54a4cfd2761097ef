"""The pushes and blocking pops of one queue, and the check that each job is taken once, in order.

A job counts as taken when a node has written it to a connection, even if that connection then
breaks. Any other missing job needs a pop with `may_lose`, and one such pop explains one job.
"""

from collections import Counter

import msgspec

from quorate.testing.simulator.checks.numbered_write import NEVER, NumberedWrite
from quorate.testing.simulator.errors import HistoryError


class RecordedPop(msgspec.Struct, eq=False):
    """One blocking call that takes at most one job.

    Attributes:
        begun: when it was sent.
        ended: when it was answered, or when nothing was left to do for it.
        job: the job in its reply.
        is_abandoned: whether it may have taken a job and put it back.
        may_lose: whether it may have taken a job that is gone.
    """

    begun: int
    ended: int = NEVER
    job: int | None = None
    is_abandoned: bool = False
    may_lose: bool = False


class JobHistory:
    """The calls on one queue.

    Attributes:
        pushes: by job.
    """

    def __init__(self, key: str) -> None:
        self.key = key
        self.pushes: dict[int, NumberedWrite] = {}
        self.pops: list[RecordedPop] = []

    def check_popped(self, left: list[int]) -> int:
        """Checks a queue whose pops remove their jobs; returns how many jobs are missing.

        Args:
            left: the jobs that are still in the queue, the next one first.
        """
        taken = [pop for pop in self.pops if pop.job is not None]
        taken += [RecordedPop(NEVER + place, NEVER + place, job) for place, job in enumerate(left)]
        return self._check(taken, explained=sum(pop.may_lose for pop in self.pops))

    def check_moved(self, jobs: list[int]) -> None:
        """Checks a queue whose pops move their jobs to another list. Nothing excuses a loss.

        Args:
            jobs: the jobs of that list, and then those that are still in the queue.
        """
        answered = [pop.job for pop in self.pops if pop.job is not None]
        self._check_unique(answered)
        if absent := set(answered).difference(jobs):
            raise HistoryError(f"{self.key}: jobs {sorted(absent)} were moved, and are gone")
        self.pops.clear()
        self.check_popped(jobs)

    def _check(self, taken: list[RecordedPop], *, explained: int) -> int:
        pops = {pop.job: pop for pop in taken if pop.job is not None}
        self._check_unique([pop.job for pop in taken if pop.job is not None])
        for job in pops:
            if job not in self.pushes or self.pushes[job].is_refused:
                raise HistoryError(f"{self.key}: job {job} was never pushed")
        missing = [job for job, push in self.pushes.items() if push.ended < NEVER]
        missing = [job for job in missing if job not in pops]
        if len(missing) > explained:
            raise HistoryError(
                f"{self.key}: jobs {missing} are lost, and calls in flight explain {explained}"
            )
        self._check_order(pops)
        return len(missing)

    def _check_unique(self, jobs: list[int]) -> None:
        for job, times in Counter(jobs).items():
            if times > 1:
                raise HistoryError(f"{self.key}: job {job} was taken {times} times")

    def _check_order(self, pops: dict[int, RecordedPop]) -> None:
        """A job may be overtaken only if an abandoned pop may have held it for a while."""
        abandoned = [pop for pop in self.pops if pop.is_abandoned]
        for first, first_pop in pops.items():
            push = self.pushes[first]
            for second, pop in pops.items():
                is_overtaken = (
                    push.ended <= self.pushes[second].begun and pop.ended <= first_pop.begun
                )
                if is_overtaken and not any(
                    each.begun <= pop.ended and push.begun <= each.ended for each in abandoned
                ):
                    raise HistoryError(f"{self.key}: job {first} was overtaken by job {second}")
