"""When a repeated check of files reports a problem."""

import asyncio
import threading

from quorate.server.file_checks import RepeatedCheck


def test_problem_counts_from_the_second_failure_in_a_row():
    found = ["gone", "", "gone", "empty", ""]
    check = RepeatedCheck("it", iter(found).__next__)

    def problem():
        asyncio.run(check.run())
        return check.problem

    assert [problem() for _ in found] == ["", "", "", "empty", ""]


def test_check_that_hangs_is_a_problem_until_it_returns():
    answered = threading.Event()
    check = RepeatedCheck("it", lambda: "" if answered.wait(60) else "no answer", hang_s=0.01)

    async def hang():
        running = asyncio.create_task(check.run())
        await asyncio.sleep(0)  # the check sets its timer
        await asyncio.wait((running,), timeout=0.02)
        assert check.problem == "reading it takes more than 0.01 s"
        answered.set()
        await running

    asyncio.run(hang())
    assert not check.problem
