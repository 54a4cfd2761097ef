"""Real workers and subscribers keep running while a cluster is upgraded and raised under load."""

import contextlib

import pytest
from benchmarks.harness.jobs import programs
from benchmarks.harness.jobs.steady_queue import SteadyQueue
from benchmarks.harness.messages.numbered import NumberedMessages
from benchmarks.harness.systems.proxies import Proxy
from tests.integration.compatibility.released import NEXT_RELEASE
from tests.integration.compatibility.rolling import SHORT_LOG, RollingChange
from tests.support.machines import Machines

from quorate.wire.announcement import LEVELS

pytestmark = [pytest.mark.processes, pytest.mark.long, pytest.mark.soak]

LIBRARIES = (
    programs.bullmq("proxy"),
    programs.sidekiq("proxy"),
    programs.celery("proxy", forks=True),
)


@pytest.mark.skipif(not programs.INSTALLED.exists(), reason="`make install-test-programs`")
def test_no_job_is_lost_and_subscribers_resume_afterwards(tmp_path, previous):
    with contextlib.ExitStack() as stack:

        def start(kind, *arguments):
            return stack.enter_context(contextlib.closing(kind(*arguments)))

        cluster = stack.enter_context(Machines(tmp_path / "machines", previous))
        members = cluster.found(3, options=[SHORT_LOG])
        proxy = Proxy(cluster)
        proxy.directory.mkdir()
        stack.callback(proxy.stop)
        proxy.start()
        queues = [
            start(SteadyQueue, tmp_path / each.name, cluster.servers, each) for each in LIBRARIES
        ]
        messages = start(NumberedMessages, tmp_path, ("proxy", *proxy.servers))
        with RollingChange(cluster, "up") as load:
            for machine in members:
                messages.wait_for_more(2000)
                load.run(machine, NEXT_RELEASE)
            during = messages.finish()
            messages.close()
            messages = start(NumberedMessages, tmp_path, ("proxy", *proxy.servers))
            cluster.member("raise-level")
            for machine in members:
                messages.wait_for_more(2000)
                load.run(machine, NEXT_RELEASE)
            after = messages.finish()
        print(during, after, sep="\n")
        assert [queue.finish() for queue in queues] == [[], [], []]
        load.check(members)
        assert {status.level for status in cluster.statuses(members)} == {LEVELS.highest}
        # The previous release cannot resume a subscription, but it must not hide that.
        for harm in during.harm.values():
            assert harm.repeated == harm.reordered == 0
            assert harm.disconnects or not harm.lost
        assert not any(map(any, after.harm.values()))
