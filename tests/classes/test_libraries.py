"""The values of web services, through the log, snapshots and a raise of the version."""

# ruff: noqa: RUF012 - each instance gets a copy

import copy
import dataclasses
import enum
import json
from datetime import UTC, datetime, time
from functools import cached_property, reduce
from http import HTTPMethod, HTTPStatus
from ipaddress import IPv4Network, IPv6Address
from pathlib import Path, PurePath, PureWindowsPath
from typing import Annotated, Any, TypeVar
from uuid import UUID, uuid4

import attrs
import pytest
from dateutil import tz
from tests.classes.driver import OneNode

from quorate import Replicated, ResultLostError, UnstorableError, command, since
from quorate.classes.versions import own_version

pydantic = pytest.importorskip("pydantic")
BaseModel, Field, PrivateAttr = pydantic.BaseModel, pydantic.Field, pydantic.PrivateAttr
T = TypeVar("T")


class Health(enum.Enum):
    UP = "up"


class Tag(BaseModel, frozen=True):
    text: str


class Service(BaseModel, extra="allow", use_enum_values=True):
    name: Annotated[str, pydantic.AfterValidator(lambda name: name + "!")] = Field(alias="Name")
    id: pydantic.UUID4 = Field(default_factory=uuid4)
    at: pydantic.AwareDatetime = Field(default_factory=lambda: datetime.now(UTC))
    port: pydantic.conint(gt=0) = 80
    health: Health | None = None
    tags: set[Tag] = set()
    parent: Service | None = None
    old: int = Field(0, deprecated=True)
    _token: UUID = PrivateAttr(default_factory=uuid4)
    _home: Path = Path("/srv")
    _unset: int


class Endpoint(BaseModel, url_preserve_empty_path=True):
    url: pydantic.HttpUrl = "http://a.example"
    database: pydantic.PostgresDsn = "postgres://u@a.example:1,b.example:2/d"
    address: pydantic.IPvAnyAddress = "::1"
    secret: pydantic.SecretStr = "s"
    size: pydantic.ByteSize = "1KiB"
    document: pydantic.JsonValue = {"a": [1]}
    model_config = pydantic.ConfigDict(validate_default=True)


class Page[T](BaseModel):
    items: list[T]
    next: Page[T] | None = None


class Names(pydantic.RootModel[list[str]]):
    _seen: int = 3


@pydantic.dataclasses.dataclass
class Limit:
    rate: Annotated[int, pydantic.AfterValidator(lambda rate: rate + 1)] = Field(1, gt=0)


@attrs.define
class Worker:
    _load: int = attrs.field(converter=lambda load: int(load) + 1)
    id: UUID = attrs.Factory(uuid4)


@attrs.frozen(slots=False)
class Slot:
    number: int


def holder_of(hint, version=1, make=None):
    class Holder(Replicated, version=version):
        values: list[hint] = []

        @command
        def put(self, value: hint) -> hint:
            self.values.append(make(value) if make else value)
            return self.values[-1]

    return Holder


def stored(hint, value, **options):
    """Returns the value as a result, and from a snapshot."""
    cls = holder_of(hint, **options)
    node = OneNode(cls)
    node.machine.declare(own_version(node.host.definition).declaration)
    result = node.call(cls.put, value)
    node.restart()
    assert not node.incidents
    return result, node.instance.values[0]


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (Service, Service(Name="a", health="up", tags=[{"text": "x"}], z=[1], parent={"Name": ""})),
        (Endpoint, Endpoint()),
        (Page[Tag], Page[Tag](items=[{"text": "x"}], next={"items": []})),
        (Page[int], Page(items=[1])),
        (Names, Names(["a"])),
        (pydantic.RootModel[int], pydantic.RootModel[int](1)),
        (Limit, Limit(3)),
        (Worker, Worker(load="1")),
        (set[Slot], {Slot(1)}),
        (list[PurePath], [Path("/a/b"), PureWindowsPath("c:/a")]),
        (list[IPv4Network | IPv6Address], [IPv4Network("10.0.0.0/8"), IPv6Address("fe80::1%a")]),
    ],
    ids=range(11),
)
def test_value_comes_back_without_being_validated_again(hint, value):
    for each in stored(hint, value):
        assert (each, repr(each)) == (value, repr(value))
        if isinstance(value, BaseModel):
            assert each.model_fields_set == value.model_fields_set
            assert each.model_dump_json() == value.model_dump_json()


def test_time_that_a_model_parses_in_a_command_keeps_its_zone():
    def parse(text):
        return Service(Name="a", at=text).at

    text = "2026-01-01T10:00:00-02:00"
    assert repr(stored(str | datetime | Service, text, make=parse)) == repr((parse(text),) * 2)


@pytest.mark.parametrize(
    "value",
    [
        datetime(2026, 10, 25, 2, 30, fold=1, tzinfo=tz.gettz("Europe/Berlin")),
        time(1, tzinfo=tz.tzoffset(None, -60)),
        pydantic.TypeAdapter(datetime).validate_python("2026-01-01T10:00:00Z"),
    ],
)
def test_argument_with_any_zone_keeps_its_offset(value):
    assert stored(Any, {value})[1].pop().isoformat() == value.isoformat()


def test_member_of_an_unnamed_enum_arrives_as_its_value():
    assert repr(stored(dict[str, int], {HTTPMethod.GET: HTTPStatus.OK})[1]) == "{'GET': 200}"


@pytest.mark.parametrize("value", [Path("a"), Tag(text="a"), Slot(1), Page[bytes](items=[])])
def test_unnamed_type_is_refused_in_the_words_of_earlier_releases(value):
    """Their nodes compare replies with ours."""
    text = "Struct, Enum or built-in type\n.* if an annotation names"
    with pytest.raises(UnstorableError, match=text):
        stored(Any | Page, value)
    with pytest.raises(ResultLostError, match=text):
        stored(Any | Page, 0, make=lambda _: value)


def nested(depth):
    return reduce(lambda inner, _: [inner], range(depth), 0)


def test_model_that_is_nested_too_deep_is_refused_by_the_caller():
    deepest = Page(items=nested(99))
    assert stored(Any | Page, deepest, make=lambda value: [copy.deepcopy(value)])[1] == [deepest]
    with pytest.raises(UnstorableError, match=r"put\(\): value is nested more than 100 levels"):
        stored(Any | Page, [deepest])


def test_document_that_deepcopy_may_fail_on_is_refused_by_the_caller():
    with pytest.raises(UnstorableError, match=r"put\(\): value is nested more than 400 levels"):
        stored(Any, {"a": nested(400)})


def test_deep_argument_of_earlier_types_is_refused_only_from_a_client():
    """Programs of earlier releases may pass a linked list or a graph to their own node."""
    assert stored(Any, nested(300))[1] == nested(300)
    cls = holder_of(Any)
    host = OneNode(cls).host
    deepest, deeper = (host.prepare(cls.put, (nested(depth),), {}) for depth in (100, 101))
    assert host.prepare_received(deepest.data) == deepest
    with pytest.raises(ValueError, match="nested more than 100 levels"):
        host.prepare_received(deeper.data)


def test_field_of_a_later_version_waits_for_the_raise():
    before = pydantic.create_model("Job", name=(str, ...))
    after = pydantic.create_model("Job", name=(str, ...), tags=(Annotated[list, since(2)], []))
    first = holder_of(before)
    second = holder_of(after, 2, lambda job: job.model_copy(update={"tags": [1]}))
    old, new = OneNode(first), OneNode(second)
    for node in old, new:
        node.machine.declare(own_version(old.host.definition).declaration)
    assert old.reply_to(first.put, before(name="a")) == new.reply_to(second.put, after(name="a"))
    assert old.machine.digest() == new.machine.digest()
    assert new.host.prepare(second.put, (after(name="a", tags=[]),), {}).since == 2
    new.machine.declare(own_version(new.host.definition).declaration)
    (job,) = new.instance.values
    assert (job.tags, job.model_fields_set) == ([], {"name"})


def test_later_field_of_a_pydantic_dataclass_gets_its_default():
    @pydantic.dataclasses.dataclass
    class Job:
        rank: Annotated[int, since(2)] = Field(5, gt=0)

    codec = OneNode(holder_of(Job, 2)).host.definition.codec
    assert codec.decode(codec.encode(Job(7), version=1)) == Job(5)


class Cached(BaseModel):
    size = cached_property(id)


LATER = Annotated[UUID, since(2)]


@pytest.mark.parametrize(
    ("decorate", "field"),
    [(dataclasses.dataclass, dataclasses.field), (pydantic.dataclasses.dataclass, Field)],
)
def test_later_field_of_a_dataclass_may_have_any_factory(decorate, field):
    """Earlier releases run such a class, and its nodes agree if `upgrade` sets the field."""

    @decorate
    class Job:
        id: LATER = field(default_factory=uuid4)

    job, codec = Job(), OneNode(holder_of(Job, 2)).host.definition.codec
    assert stored(Job, job, version=2) == (job, job)
    assert isinstance(codec.decode(codec.encode(job, version=1)).id, UUID)


@pytest.mark.parametrize(
    ("hint", "text"),
    [
        (pydantic.create_model("A", id=(LATER, Field(default_factory=uuid4))), "equal on all"),
        (attrs.make_class("A", {"id": attrs.field(type=LATER, factory=uuid4)}), "equal on all"),
        (attrs.make_class("A", {"id": attrs.field(type=LATER, factory=object)}), "equal on all"),
        (
            attrs.make_class("A", ["id"], frozen=True, unsafe_hash=True, cache_hash=True),
            "cache_hash",
        ),
        (Cached, "make it a property"),
        (BaseModel, "name your own model"),
    ],
)
def test_class_that_would_make_nodes_differ_is_refused(hint, text):
    with pytest.raises(TypeError, match=text):
        OneNode(holder_of(hint, 2))


@pytest.mark.parametrize(
    ("parse", "kind", "text"),
    [(json.loads, json.JSONDecodeError, "Expecting"), (Tag.model_validate, ValueError, "for Tag")],
)
def test_exception_keeps_its_cause(parse, kind, text):
    def fail(document):
        try:
            parse(document)
        except ValueError as error:
            raise LookupError from error

    with pytest.raises(LookupError) as caught:
        stored(str, "x" * 5000, make=fail)
    assert type(caught.value.__cause__) is kind
    assert text in str(caught.value.__cause__)
