"""The simulated network, first with the course's own tests of it."""

import pytest
from tests.lab.worlds import in_world, on_both_clocks

from quorate.lab.environment.network import LabServer

MS = 1_000


class Junk:
    """The course's test service."""

    def __init__(self, tasks):
        self.tasks = tasks
        self.log = []

    def handle(self, method, arguments):
        return self.tasks.spawn(self.execute(method, arguments))

    async def execute(self, method, arguments):
        self.log.append(arguments)
        match method:
            case "Handler1":
                return b"handled " + arguments
            case "Handler2":
                return arguments[::-1]
            case "Sleep":
                await self.tasks.sleep(20_000 * MS)
                return b"slept"
            case _:
                raise AssertionError(method)


def start_server(world):
    """Adds, or replaces, the server 99."""
    junk = Junk(world.tasks)
    world.network.add_server(99, LabServer({"Junk": junk}))
    return junk


def new_end(world, name="end"):
    """Makes an enabled end to the server 99."""
    end = world.network.make_end(name)
    world.network.connect(name, 99)
    world.network.enable(name, enabled=True)
    return end


# --------------------------------------------------------------------- the course's tests


@on_both_clocks
@in_world
async def test_each_method_is_called(world):
    start_server(world)
    end = new_end(world)
    assert await end.call("Junk.Handler1", b"9099") == b"handled 9099"
    assert await end.call("Junk.Handler2", b"111") == b"111"


@on_both_clocks
@in_world
async def test_disabled_end_fails_calls(world):
    junk = start_server(world)
    end = world.network.make_end("end")
    world.network.connect("end", 99)
    assert await end.call("Junk.Handler1", b"1") is None
    assert junk.log == []
    world.network.enable("end", enabled=True)
    assert await end.call("Junk.Handler1", b"2") == b"handled 2"


@on_both_clocks
@in_world
async def test_requests_are_counted(world):
    start_server(world)
    end = new_end(world)
    for _ in range(17):
        assert await end.call("Junk.Handler1", b"x") is not None
    assert world.network.count(99) == 17
    assert world.network.total_count == 17


@on_both_clocks
@in_world
async def test_new_server_counts_from_zero(world):
    start_server(world)
    end = new_end(world)
    await end.call("Junk.Handler1", b"x")
    start_server(world)
    assert world.network.count(99) == 0
    assert await end.call("Junk.Handler1", b"y") == b"handled y"


@on_both_clocks
@in_world
async def test_bytes_are_counted(world):
    start_server(world)
    end = new_end(world)
    for _ in range(17):
        await end.call("Junk.Handler2", bytes(284))
    assert world.network.total_bytes == 17 * 2 * 284
    world.network.enable("end", enabled=False)
    await end.call("Junk.Handler2", bytes(284))
    assert world.network.total_bytes == 17 * 2 * 284 + 284


@on_both_clocks
@in_world
async def test_concurrent_ends_get_own_replies(world):
    start_server(world)

    async def client(number):
        end = new_end(world, f"end {number}")
        right = 0
        for count in range(10):
            argument = b"%d" % (100 * number + count)
            right += await end.call("Junk.Handler1", argument) == b"handled " + argument
        return right

    clients = [world.tasks.spawn(client(number)) for number in range(20)]
    assert sum([await each for each in clients]) == 200
    assert world.network.count(99) == 200


@on_both_clocks
@in_world
async def test_unreliable_network_loses_some_calls(world):
    start_server(world)
    world.network.reliable = False

    async def client(number):
        return await new_end(world, f"end {number}").call("Junk.Handler1", b"x") is not None

    clients = [world.tasks.spawn(client(number)) for number in range(300)]
    assert 0 < sum([await each for each in clients]) < 300


@on_both_clocks
@in_world
async def test_concurrent_calls_on_one_end(world):
    start_server(world)
    end = new_end(world)
    calls = [end.start_call("Junk.Handler1", b"%d" % number) for number in range(20)]
    assert [await call for call in calls] == [b"handled %d" % number for number in range(20)]
    assert world.network.count(99) == 20


@on_both_clocks
@in_world
async def test_failing_calls_do_not_delay_later_ones(world):
    start_server(world)
    end = new_end(world)
    world.network.enable("end", enabled=False)
    for _ in range(20):
        end.start_call("Junk.Handler1", b"lost")
    await world.sleep(100)
    world.network.enable("end", enabled=True)
    begun = world.tasks.now
    assert await end.call("Junk.Handler1", b"x") == b"handled x"
    assert world.tasks.now - begun < 30 * MS
    assert world.network.count(99) == 1


@pytest.mark.long
@on_both_clocks
@in_world
async def test_call_fails_soon_after_server_is_deleted(world):
    start_server(world)
    call = new_end(world).start_call("Junk.Sleep", b"")
    await world.sleep(1_100)
    assert not call.is_done
    world.network.delete_server(99)
    begun = world.tasks.now
    assert await call is None
    assert world.tasks.now - begun <= 110 * MS


async def usual_time_us(world, action):
    """Returns the median of several rounds, since a garbage collection may fall into one."""
    times = []
    for _ in range(9):
        begun = world.tasks.now
        for _ in range(500):
            await action()
        times.append(world.tasks.now - begun)
    return sorted(times)[4]


@pytest.mark.long
@pytest.mark.parametrize("world", ["real"], indirect=True)
@in_world
async def test_call_takes_few_steps_of_a_task(world):
    # Steps are counted, not seconds, which depend on the machine.
    start_server(world)
    end = new_end(world)
    calls_us = await usual_time_us(world, lambda: end.call("Junk.Handler1", b"x"))
    assert calls_us / await usual_time_us(world, lambda: world.sleep(0)) < 30


# --------------------------------------------------------------------- losses and delays


@in_world
@pytest.mark.long
async def test_one_request_and_one_reply_in_ten_is_lost(world):
    start_server(world)
    world.network.reliable = False
    end = new_end(world)
    replies = [await end.call("Junk.Handler1", b"x") for _ in range(10_000)]
    assert 7_900 < sum(reply is not None for reply in replies) < 8_300
    assert 8_850 < world.network.count(99) < 9_150


@in_world
async def test_concurrent_calls_overtake_each_other(world):
    junk = start_server(world)
    end = new_end(world)
    for call in [end.start_call("Junk.Handler1", b"%d" % number) for number in range(20)]:
        await call
    assert junk.log != [b"%d" % number for number in range(20)]


@in_world
async def test_call_fails_soon_after_end_is_disabled(world):
    start_server(world)
    call = new_end(world).start_call("Junk.Sleep", b"")
    await world.sleep(250)
    world.network.enable("end", enabled=False)
    begun = world.tasks.now
    assert await call is None
    assert world.tasks.now - begun <= 100 * MS


@in_world
async def test_replies_of_replaced_server_are_dropped(world):
    junk = start_server(world)
    world.network.reliable = False
    end = new_end(world)
    calls = [end.start_call("Junk.Handler1", b"x") for _ in range(50)]
    start_server(world)
    assert {await call for call in calls} == {None}
    assert 30 < len(junk.log) <= 50, "the old server still gets the requests"
    assert world.network.count(99) == 0


async def durations_of_failures(world):
    start_server(world)
    end = new_end(world)
    world.network.enable("end", enabled=False)

    async def call():
        assert await end.call("Junk.Handler1", b"x") is None
        return world.tasks.now

    calls = [world.tasks.spawn(call()) for _ in range(2_000)]
    return [await each for each in calls]


@pytest.mark.long
@in_world
async def test_undelivered_call_fails_within_100_ms(world):
    durations = await durations_of_failures(world)
    assert min(durations) == 0
    assert max(durations) == 99 * MS


@in_world
async def test_long_delays_last_up_to_7_s(world):
    world.network.long_delays = True
    durations = await durations_of_failures(world)
    assert 6_900 * MS < max(durations) < 7_000 * MS
    assert sum(durations) / len(durations) == pytest.approx(3_500 * MS, rel=0.05)


@pytest.mark.long
@in_world
async def test_long_reordering_delays_two_in_three(world):
    start_server(world)
    world.network.long_reordering = True
    end = new_end(world)

    async def call():
        assert await end.call("Junk.Handler1", b"x") is not None
        return world.tasks.now

    calls = [world.tasks.spawn(call()) for _ in range(3_000)]
    durations = [await each for each in calls]
    late = [duration for duration in durations if duration > 199 * MS]
    assert len(late) / len(durations) == pytest.approx(2 / 3, abs=0.03)
    assert max(late) < 2_500 * MS
    assert sum(late) / len(late) == pytest.approx(790 * MS, rel=0.1)


@in_world
async def test_delayed_reply_ignores_disabled_end(world):
    start_server(world)
    world.network.long_reordering = True
    end = new_end(world)
    calls = [end.start_call("Junk.Handler1", b"x") for _ in range(50)]
    await world.sleep(100)
    world.network.enable("end", enabled=False)
    assert None not in [await call for call in calls]


# --------------------------------------------------------------------- ends and names


@in_world
async def test_closed_network_fails_calls_at_once(world):
    start_server(world)
    end = new_end(world)
    under_way = end.start_call("Junk.Handler1", b"x")
    world.network.close()
    before = world.tasks.now
    assert await end.call("Junk.Handler1", b"y") is None
    assert world.tasks.now == before
    assert await under_way == b"handled x"
    assert world.network.total_count == 1


@pytest.mark.parametrize("method", ["Missing.Handler1", "Junk.Missing"])
def test_unknown_method_ends_the_run(world, method):
    start_server(world)
    with pytest.raises((KeyError, AssertionError)):
        in_world(lambda world: new_end(world).call(method, b""))(world=world)


def test_end_is_made_and_connected_once(world):
    new_end(world, "one")
    with pytest.raises(AssertionError):
        world.network.make_end("one")
    with pytest.raises(AssertionError):
        world.network.connect("one", 99)
