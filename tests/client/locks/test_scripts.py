"""`lock.lua` and `leader.lua` on a state machine, as a client in any language calls them."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.kv.server import Server

from quorate.client.core.coordination.scripts import LEADER_SCRIPT, LOCK_SCRIPT, NAMES_KEY


class Locks(Server):
    def call(self, action, contender, ttl_ms=1000, limit=1, name="a"):
        keys = [f"quorate:lock:{name}:{part}" for part in ("holders", "queue", "leases")]
        return self.write(
            "EVAL", LOCK_SCRIPT, 4, *keys, NAMES_KEY, action, contender, ttl_ms, limit
        )

    def state(self, *arguments, **options):
        return self.call(*arguments, **options)[0].decode()

    def leader(self):
        keys = "quorate:lock:a:holders", "quorate:lock:a:leases"
        return self.write("EVAL", LEADER_SCRIPT, 2, *keys)

    def holders(self):
        fields = self.read("HKEYS", "quorate:lock:a:holders")
        return {each.decode() for each in fields if b":" in each}

    def queue(self):
        return [each.decode() for each in self.read("LRANGE", "quorate:lock:a:queue", 0, -1)]

    def key_count(self):
        return self.read("DBSIZE")


@pytest.fixture
def locks():
    return Locks()


class SimpleSemaphore:
    """The holders are the first contenders in order of arrival."""

    def __init__(self, limit):
        self.limit = limit
        self.ends = {}

    def call(self, action, contender, now, ttl_ms):
        if action == "release":
            was_holder = contender in self.holders()
            self.ends.pop(contender, None)
            return int(was_holder)
        holders = self.holders()
        self.ends = {each: end for each, end in self.ends.items() if end > now}
        if action == "renew" and not (contender in holders and contender in self.ends):
            return "absent"
        if action == "try" and len(self.ends) >= self.limit and contender not in self.holders():
            return "absent"
        self.ends[contender] = now + ttl_ms
        return "held" if contender in self.holders() else "waiting"

    def holders(self):
        return list(self.ends)[: self.limit]


STEPS = st.tuples(
    st.sampled_from(["acquire", "acquire", "try", "renew", "release"]),
    st.sampled_from(["c:1", "c:2", "d:1 value", "d:2"]),
    st.sampled_from([0, 0, 400, 1000]),
    st.sampled_from([1000, 3000]),
)


@pytest.fixture(scope="module")
def shared_locks():
    return Locks()


@pytest.mark.long
@given(limit=st.integers(1, 2), steps=st.lists(STEPS, max_size=16))
def test_script_agrees_with_a_simple_semaphore(shared_locks, limit, steps):
    locks, twin, tokens = shared_locks, SimpleSemaphore(limit), {}
    locks.write("DEL", "none", *locks.read("KEYS", "*"))
    for action, contender, pause_ms, ttl_ms in steps:
        locks.now_ms += pause_ms
        reply = locks.call(action, contender, ttl_ms, limit)
        expected = twin.call(action, contender, locks.now_ms, ttl_ms)
        assert (reply if action == "release" else reply[0].decode()) == expected
        if (action, expected) == ("renew", "absent") and twin.ends:
            # A refused renewal grants nothing: waiters call by themselves at the end of a lease.
            last = list(twin.ends)[-1]
            state = twin.call("acquire", last, locks.now_ms, ttl_ms)
            assert locks.state("acquire", last, ttl_ms, limit) == state
        assert locks.holders() == set(twin.holders())
        assert locks.queue() == list(twin.ends)[limit:]
        assert (locks.key_count() > 0) == bool(twin.ends)
        if expected == "held":
            assert tokens.setdefault(reply[1], contender) == contender


def test_place_of_a_holder_that_renews_too_late_is_kept_for_the_waiter(locks):
    locks.call("acquire", "c:1")
    locks.now_ms += locks.call("acquire", "c:2", 3000)[2]
    assert locks.state("renew", "c:1") == locks.state("try", "c:3") == "absent"
    assert locks.holders() == {"c:2"}


def test_release_grants_the_place_and_a_greater_token_to_the_first_waiter(locks):
    _, first, _ = locks.call("acquire", "c:1")
    assert locks.call("acquire", "c:2") == locks.call("acquire", "c:3") == [b"waiting", first, 1000]
    assert locks.call("release", "c:1") == 1
    assert (locks.holders(), locks.queue()) == ({"c:2"}, ["c:3"])
    assert int(locks.call("acquire", "c:2")[1]) > int(first)


def test_repeating_a_call_changes_nothing(locks):
    for call in [("try", "c:1"), ("acquire", "c:2"), ("acquire", "c:3"), ("renew", "c:1")]:
        assert locks.call(*call) == locks.call(*call)
    assert [locks.call("release", "c:1"), locks.call("release", "c:1")] == [1, 0]
    assert (locks.holders(), locks.queue()) == ({"c:2"}, ["c:3"])


def test_waiter_is_told_when_the_first_lease_ends_also_that_of_another_waiter(locks):
    locks.call("acquire", "c:1", 60_000)
    locks.call("acquire", "c:2", 1000)
    assert locks.call("acquire", "c:3", 60_000)[2] == 1000
    locks.call("release", "c:1")
    locks.now_ms += 999
    assert locks.state("acquire", "c:3", 60_000) == "waiting"
    locks.now_ms += 1
    assert locks.state("acquire", "c:3", 60_000) == "held"
    assert locks.state("renew", "c:2") == "absent"


@pytest.mark.long
def test_many_lapsed_leases_are_removed_over_several_calls(locks):
    for number in range(110):
        locks.call("acquire", f"dead:{number}")
    locks.now_ms += 1000
    assert locks.call("try", "c:1") == [b"absent", b"0", 0]
    assert locks.state("try", "c:1") == "held"


def test_another_limit_is_refused_only_while_the_semaphore_is_in_use(locks):
    locks.call("acquire", "c:1", limit=2)
    assert locks.call("acquire", "c:2", limit=3).code == "LIMIT"
    locks.now_ms += 1000
    assert locks.state("acquire", "c:2", limit=3) == "held"


def test_new_lock_removes_abandoned_ones_and_spares_those_in_use(locks):
    locks.call("acquire", "c:1")
    locks.call("acquire", "dead:1", name="b")
    locks.call("acquire", "dead:2", name="b")
    locks.call("renew", "c:1", 5000)
    locks.now_ms += 1000
    locks.call("acquire", "c:2", name="c")
    assert locks.call("release", "c:1") == locks.call("release", "c:2", name="c") == 1
    assert locks.key_count() == 0


def test_lease_from_the_clock_of_another_cluster_does_not_block_the_lock(locks):
    locks.call("acquire", "imported:1 value")
    locks.write("ZINCRBY", "quorate:lock:a:leases", 100 * 86_400_000, "imported:1 value")
    assert locks.leader() is None
    assert locks.state("try", "c:1") == "held"


def test_waiters_go_on_after_an_operator_has_deleted_the_holders(locks):
    for contender in ("c:1", "c:2", "c:3"):
        locks.call("acquire", contender)
    locks.write("DEL", "quorate:lock:a:holders")
    assert locks.state("acquire", "c:3") == "waiting"
    assert (locks.holders(), locks.state("renew", "c:1")) == ({"c:2"}, "absent")


def test_leader_has_its_value_until_its_lease_ends(locks):
    _, token, _ = locks.call("acquire", "c:1 any \0 bytes: ")
    locks.now_ms += 999
    assert locks.leader() == [token, b"any \0 bytes: ", 1]
    locks.now_ms += 1
    assert locks.leader() is None


@pytest.mark.parametrize(
    "arguments",
    [
        ("take", "c:1"),
        ("try", "c"),
        ("release", "limit"),
        ("try", "c:1", 0),
        ("try", "c:1", 1, "x"),
    ],
)
@pytest.mark.long
def test_bad_arguments_change_nothing(locks, arguments):
    assert locks.call(*arguments).text.startswith("expected acquire")
    assert locks.key_count() == 0
