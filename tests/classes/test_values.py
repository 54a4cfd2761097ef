"""Values come back as what they were, or are refused with their type and place."""

import enum
import math
import pickle
from collections import Counter, OrderedDict, defaultdict, deque
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal
from typing import Annotated, Any, NamedTuple

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from quorate import IncompatibleClassError, UnstorableError, since
from quorate.classes.values.catalog import TypeCatalog
from quorate.classes.values.codec import ValueCodec
from quorate.replica import SECTION_BYTES


class Color(enum.Enum):
    RED = enum.auto()


class Access(enum.IntFlag):
    READ = 1
    WRITE = 2


class Point(NamedTuple):
    x: float
    y: Any = 0


class Packet(msgspec.Struct, kw_only=True):
    body: Any


@dataclass
class Job:
    name: Any
    runs: float = 0


@dataclass
class TimedJob(Job):
    started: int = field(init=False)

    def __post_init__(self):
        self.runs += 1
        self.undeclared = [self.runs]


@dataclass(frozen=True, slots=True)
class Key:
    part: Any


@dataclass(eq=False)
class Link:
    next: Link | None = None


@dataclass
class Unnamed:
    pass


class Name(str):
    __slots__ = ()


def codec_of(hint):
    catalog = TypeCatalog()
    catalog.declare("value", hint, None, "value")
    return ValueCodec(catalog)


CODEC = codec_of(Color | Access | Point | Packet | Job | Key | Link)


def copy_of(value):
    return CODEC.decode(CODEC.encode(value))


@pytest.mark.parametrize(
    "value",
    [
        [2**64, -(2**63) - 1, 10**400, True, 1, 1.0, -0.0, math.nan, "\udc80é", b"", None],
        {"b": 1, "a": 2, (1, "x"): (), frozenset({1}): []},
        [deque([1], maxlen=3), OrderedDict(b=1, a=2), Counter(a=-1), bytearray(b"x")],
        [defaultdict(list, a=[1]), defaultdict(Link), defaultdict(int), defaultdict()],
        [Decimal("1.10"), Decimal("-0"), Decimal("sNaN"), Decimal("1e30")],
        datetime(2026, 10, 25, 2, 30, fold=1, tzinfo=timezone(timedelta(hours=1), "CET")),
        [Color.RED, Access.READ | Access.WRITE, Access(0), Point(1), Packet(body=(Key(1),))],
        [Job("an int in a float", 3), Job("a str in a float", "3")],
    ],
    ids=lambda value: type(value).__name__,
)
def test_value_comes_back_as_it_was(value):
    assert repr(copy_of(value)) == repr(value)


def test_subclass_keeps_its_attributes_and_is_not_initialised_again():
    copy = copy_of(TimedJob("a"))
    assert type(copy) is TimedJob
    assert vars(copy) == {"name": "a", "runs": 1, "undeclared": [1]}


def test_subclass_that_is_defined_later_is_found_by_writer_and_reader():
    @dataclass
    class Base:
        pass

    writer, reader = codec_of(Base), codec_of(Base)

    @dataclass
    class Late(Base):
        color: Color

    assert reader.decode(writer.encode([Color.RED, Late(Color.RED)]))[1] == Late(Color.RED)


KEYS = st.recursive(
    st.none() | st.integers() | st.text() | st.binary() | st.uuids() | st.dates() | st.fractions(),
    lambda keys: st.tuples(keys, keys) | st.builds(Key, keys),
    max_leaves=3,
)
LEAVES = KEYS | st.floats() | st.decimals() | st.timedeltas() | st.times(timezones=st.just(UTC))
VALUES = st.recursive(
    LEAVES,
    lambda values: (
        st.lists(values).map(lambda items: items + items[:1])
        | st.dictionaries(KEYS, values)
        | st.tuples(values)
        | st.builds(Job, values)
        | st.builds(Point, st.floats(), values)
    ),
    max_leaves=12,
)


def sharing_of(value, numbers):
    """Returns the value as nested lists, with a number for each mutable object in it."""
    parts = [value.name] if isinstance(value, Job) else value
    parts = list(parts.values()) if isinstance(parts, dict) else parts
    if not isinstance(parts, list | tuple):
        return None
    number = None if isinstance(value, tuple) else numbers.setdefault(id(value), len(numbers))
    return [number, *(sharing_of(part, numbers) for part in parts)]


@pytest.mark.long
@settings(max_examples=max(settings().max_examples // 2, 30))
@given(VALUES)
def test_copy_is_that_of_pickle(value):
    copy, twin = copy_of(value), pickle.loads(pickle.dumps(value))
    assert repr(copy) == repr(twin)
    assert sharing_of(copy, {}) == sharing_of(twin, {})


def test_shared_objects_and_cycles_are_kept():
    job, ring = Job("a"), Link()
    ring.next = Link(ring)
    pair = ([], 1)
    by_name, queue, ring, first, second = copy_of([{"a": job}, deque([job]), ring, pair, pair])
    assert by_name["a"] is queue[0]
    assert ring.next.next is ring is not ring.next
    assert first[0] is second[0]


def test_nesting_is_not_limited_by_the_stack():
    chain = None
    for _ in range(3000):
        chain = Link(chain)
    link, length = copy_of(chain), 0
    while link:
        link, length = link.next, length + 1
    assert length == 3000


@pytest.mark.parametrize(
    "make",
    [
        lambda: {number: [Job(str(number))] for number in range(2000)},
        lambda: {str(number) for number in range(5000)},
        lambda: [b"x" * 500_000, "é" * 200_000, bytearray(300_000)],
        lambda: tuple([b"x" * 10_000] * 60),
    ],
    ids=["dict", "set", "long", "tuple"],
)
def test_large_value_is_cut_into_small_pieces(make):
    value, reader = [{"inner": make()}], CODEC.reader()
    pieces = list(CODEC.pieces(value))
    for piece in pieces:
        assert not reader.is_done
        reader.feed(piece)
    assert reader.value == value
    assert len(pieces) > 2
    assert max(map(len, pieces)) < 3 * SECTION_BYTES


@pytest.mark.parametrize("members", [[0, 8, 16], [0, 8, "a", (1,), Key(2)], range(0, 24000, 8)])
def test_equal_sets_give_equal_bytes(members):
    backwards = members[::-1]  # colliding members then come in another order
    assert CODEC.encode(set(members)) == CODEC.encode(set(backwards))
    assert copy_of(set(members)) == set(members)


@pytest.mark.parametrize(
    ("value", "text"),
    [
        ({"a": [0, Job(print)]}, r"value\['a'\]\[1\]\.name cannot .* builtin_function_or_method"),
        ([Unnamed()], r"value\[0\] .* Unnamed, which no annotation names"),
        ({Name("a"): 1}, r"value\.keys\(\) .* of type Name"),
        (defaultdict(lambda: 0), "factory is not a class"),
        ([{Link()}], r"value\[0\]\{\.\.\.\} .* a mutable Link in a set"),
        (object.__new__(Job), "a Job without its field 'name'"),
    ],
    ids=range(6),
)
def test_unstorable_value_is_named_with_its_place(value, text):
    with pytest.raises(UnstorableError, match=text):
        CODEC.encode(value)


def test_releases_give_equal_bytes_for_the_version_that_both_know():
    @dataclass
    class Job:
        priority: Annotated[int, since(2)] = 5
        runs: float = 0
        name: Any = ""

    later, earlier_job = codec_of(Job), globals()["Job"]("a")
    assert later.encode(Job(9, name="a"), version=1) == CODEC.encode(earlier_job)
    assert later.decode(CODEC.encode(earlier_job)) == Job(5, name="a")
    with pytest.raises(IncompatibleClassError, match="Job has no field 'priority'"):
        CODEC.decode(later.encode(Job(), version=2))


@pytest.mark.parametrize("piece", [b"", b"\x01", b"\x91\x90", b"\x91\x91\xfe", b"\x92\x01\x02"])
def test_damaged_piece_raises_value_error(piece):
    with pytest.raises(ValueError):  # noqa: PT011 - the texts differ
        CODEC.reader().feed(piece)


def test_stored_form_never_changes():
    shared = [2**64]
    value = {"a": (shared, shared, {2, 1}), "b": Job(Color.RED, Decimal("1.5"))}
    assert CODEC.encode(value).hex() == (
        "9202c462dc001492ff02a16192ff009201c7090001000000000000000092fc0192fda373657492ff03010291"
        "fe91fea16294fda34a6f62a46e616d65a472756e7392ff0492fda5436f6c6f729205a352454492fda7446563"
        "696d616c9206a3312e3591fe91fe"
    )
