"""The base class for users' replicated classes, and the checks around commands and queries.

A query runs on one node only, so it must not change the state. Assignments and commands inside a
query are rejected, and a small state is compared before and after the query. Without a node,
arguments, results and exceptions pass through the node's own encodings, so a unit test shows what a
node would do.
"""

import inspect
from annotationlib import Format, get_annotations
from collections import defaultdict, deque
from collections.abc import Callable
from functools import partial, wraps
from traceback import walk_stack
from typing import TYPE_CHECKING, Any, ClassVar, Self

from quorate.classes.context import Circumstances, CommandContext, TimerTable
from quorate.classes.decimals import run_as_on_node
from quorate.classes.definition import ClassDefinition
from quorate.classes.errors import UnstorableError
from quorate.classes.marks import MethodMark, check_version, mark_of
from quorate.classes.replies import ReplyCodec, is_local, limited

_RESERVED = ("context", "version")
_MUTABLE = (list, dict, set, deque, bytearray)


class Replicated:
    """The base of a replicated class. Each node holds one instance, and all have the same state.

    The state consists of the annotated attributes. Each instance gets its own copy of their
    defaults. Mark the methods that callers use with `command` or `query`:

        class Counter(Replicated):
            total: int = 0

            @command
            def add(self, amount: int) -> int:
                self.total += amount
                return self.total

    `Counter().add(5)` works without a node, for unit tests, and checks arguments and state.
    `class Counter(Replicated, version=2)` declares a later version of the class.

    Attributes:
        version: the class version that this release declares. `context.version` is the version in
            force.
    """

    __slots__ = ("__dict__", "__weakref__", "_circumstances")

    version: ClassVar[int] = 1
    _definition: ClassVar[ClassDefinition]

    if TYPE_CHECKING:  # an annotation would make it part of the state
        _circumstances: Circumstances

    def __init_subclass__(cls, version: int | None = None, **options: object) -> None:
        super().__init_subclass__(**options)
        _check_members(cls)
        if inspect.isfunction(upgrade := vars(cls).get("upgrade")):
            cls.upgrade = _as_one_command(upgrade)  # type: ignore[method-assign]
        if version is not None:
            cls.version = check_version(version)

    def __new__(cls, *_args: object, **_kwargs: object) -> Self:
        self = super().__new__(cls)
        definition = definition_of(cls)
        attach(self, Circumstances(definition))
        for name, field in definition.attributes.items():
            if field.default is not None:
                vars(self)[name] = field.default()
        return self

    def __init__(self) -> None:
        """Override this, without parameters, to compute a deterministic initial state."""

    @property
    def context(self) -> CommandContext:
        """The cluster's time, random numbers and timers."""
        return CommandContext(self, self._circumstances)

    def upgrade(self, version: int) -> None:
        """Override this to migrate the state. It runs once per node when `version` takes effect."""

    def __repr__(self) -> str:
        attributes = ", ".join(f"{name}={value!r}" for name, value in vars(self).items())
        return f"{type(self).__name__}({attributes})"

    def __getstate__(self) -> dict[str, Any]:
        """Returns only the attributes, so that a copy is not attached to the node."""
        return vars(self)

    if not TYPE_CHECKING:  # a type checker would otherwise accept any attribute

        def __setattr__(self, name: str, value: object) -> None:
            circumstances = self._circumstances
            field = circumstances.definition.attributes.get(name)
            if field is None:
                if not isinstance(getattr(type(self), name, None), property):
                    raise AttributeError(
                        f"{type(self).__name__}.{name} is not part of the state: annotate it in "
                        "the body of the class"
                    )
            elif circumstances.running_query is not None:
                circumstances.require_command(f"set self.{name}")
            else:
                circumstances.definition.check_assignment(field, value)
            object.__setattr__(self, name, value)

        def __delattr__(self, name: str) -> None:
            raise AttributeError(f"{type(self).__name__}.{name} cannot be deleted: assign a value")

    def _quorate_run(
        self, mark: MethodMark, args: tuple[Any, ...], kwargs: dict[str, Any]
    ) -> object:
        """Runs a marked method, whether a node, a test or another method has called it."""
        circumstances, name = self._circumstances, mark.function.__name__
        if mark.since > circumstances.version:
            circumstances.require_version(name, mark.since)
        if mark.is_command and circumstances.running_query is not None:
            circumstances.require_command(f"call the command {name}")
        if circumstances.is_replica or circumstances.depth:
            return _run(self, circumstances, mark, args, kwargs)
        return _run_in_unit_test(self, circumstances, mark, args, kwargs)


# ---------------------------------------------------------------------- running a method


def _run(
    instance: Replicated,
    circumstances: Circumstances,
    mark: MethodMark,
    args: tuple[Any, ...],
    kwargs: dict[str, Any],
) -> object:
    outer_query = circumstances.running_query
    circumstances.depth += 1
    try:
        if mark.is_command or circumstances.depth > 1:  # a command may call a query
            return mark.function(instance, *args, **kwargs)
        circumstances.running_query = mark.function.__name__
        return _run_query(mark.function, instance, args, kwargs)
    finally:
        circumstances.depth -= 1
        circumstances.running_query = outer_query


def _run_in_unit_test(
    instance: Replicated,
    circumstances: Circumstances,
    mark: MethodMark,
    args: tuple[Any, ...],
    kwargs: dict[str, Any],
) -> object:
    """Runs a call as a node does, but raises the errors that a node only logs."""
    definition, name = circumstances.definition, mark.function.__name__
    if name in definition.methods:
        args, kwargs = definition.decode(definition.methods[name].encode(args, kwargs))
    if _is_part_of_state(instance):  # also on a node, so stored logs depend on these copies
        codec, result = definition.reply_codec, _run(instance, circumstances, mark, args, kwargs)
        return codec.decode(codec.encode(result, f"the result of {definition.name}.{name}"))
    if not definition.is_initial_state_checked:
        definition.check_initial_state()
    is_checked, replies = circumstances.count_test_run(name), ReplyCodec(definition)
    watch = ChangeWatch(definition, instance) if is_checked and not mark.is_command else None
    roll_back = _save(instance, circumstances) if is_checked and mark.is_command else None
    traceback = None
    try:
        result = run_as_on_node(partial(_run, instance, circumstances, mark, args, kwargs))
        reply = replies.of_result(name, result, circumstances.version)
    except (Exception, SystemExit) as raised:  # noqa: BLE001 - passed on to the caller
        reply = replies.of_exception(name, raised, b"", circumstances.version)
        traceback = raised.__traceback__
        if roll_back is not None and is_local(raised):  # nodes skip such a command
            roll_back()
    if watch is not None and (error := watch.error_after(name)):
        raise error
    if is_checked and mark.is_command:
        definition.check_state(instance)
    try:
        return replies.result_of(limited(name, reply) if mark.is_command else reply)
    except Exception as copy:
        copy.with_traceback(traceback)  # lets a debugger show the method
        raise


def _is_part_of_state(instance: Replicated) -> bool:
    """Whether a replicated object's own code has made this call, as opposed to a test.

    That code is an `__init__`, or a method that calls a temporary object. Only the stack shows a
    running `__init__`, because a mixin or a decorator may have supplied it.
    """
    starts = _run.__code__, getattr(type(instance).__init__, "__code__", None)
    for frame, _ in walk_stack(inspect.currentframe()):
        if frame.f_code in starts or (
            frame.f_code.co_name in {"__init__", "upgrade"}
            and isinstance(frame.f_locals.get("self"), Replicated)
        ):
            return True
    return False


def _save(instance: Replicated, circumstances: Circumstances) -> Callable[[], None] | None:
    """Returns a function that restores the state and the timers; None if they cannot be stored."""
    codec, timers = circumstances.definition.codec, circumstances.timers
    try:
        saved = codec.encode((timers.last_id, timers.pending, vars(instance)))
    except UnstorableError:
        return None

    def restore() -> None:
        last_id, pending, attributes = codec.decode(saved)
        circumstances.timers = TimerTable(last_id, pending)
        vars(instance).update(attributes)

    return restore


def _as_one_command(upgrade: Callable[..., None]) -> Callable[..., None]:
    @wraps(upgrade)
    def run(self: Replicated, /, *args: object, **kwargs: object) -> None:
        circumstances, call = self._circumstances, partial(upgrade, self, *args, **kwargs)
        is_test = not (circumstances.is_replica or circumstances.depth or _is_part_of_state(self))
        with circumstances.without_caller():
            if is_test:
                run_as_on_node(call)
            else:
                call()

    return run


def _run_query(
    function: Callable[..., object], instance: object, args: tuple[Any, ...], kwargs: dict[str, Any]
) -> object:
    """Runs a query, and removes the keys that it has added to defaultdicts by reading them."""
    sizes = [(value, len(value)) for value in vars(instance).values() if type(value) is defaultdict]
    try:
        return function(instance, *args, **kwargs)
    finally:
        for mapping, size in sizes:
            while len(mapping) > size:
                mapping.popitem()


class ChangeWatch:
    """Detects whether a query changes a small state. Create it just before the query."""

    def __init__(self, definition: ClassDefinition, instance: object) -> None:
        self._definition, self._instance = definition, instance
        self._before = self._encode()

    def error_after(self, name: str) -> RuntimeError | None:
        if self._before is None or self._before == self._encode():
            return None
        return RuntimeError(
            f"the query {self._definition.name}.{name} has changed the state, which makes nodes "
            "differ: mark it with @command, or change a copy"
        )

    def _encode(self) -> list[bytes] | None:
        try:
            return self._definition.encode_if_small(self._instance)
        except UnstorableError:  # reported after the command that has stored the value
            return None


# ---------------------------------------------------------------------- reading a class


def definition_of(cls: type[Replicated]) -> ClassDefinition:
    """Inspects a class on first use, by which time the names in its annotations are defined."""
    if not (isinstance(cls, type) and issubclass(cls, Replicated)):  # type: ignore[redundant-expr]
        raise TypeError(f"expected a class that derives from Replicated, not {cls!r}")
    if "_definition" not in vars(cls):
        cls._definition = ClassDefinition(cls)
    return cls._definition


def attach(instance: Replicated, circumstances: Circumstances) -> None:
    """Connects an object's `context` to these inputs."""
    object.__setattr__(instance, "_circumstances", circumstances)


def _check_members(cls: type) -> None:
    """Raises `TypeError` for mistakes that are visible before the annotations are evaluated."""
    annotated = {name for base in cls.__mro__ for name in _annotated_names(base)}
    for name in _RESERVED:
        if name in vars(cls) or name in _annotated_names(cls):
            raise TypeError(f"{cls.__name__}.{name} is a name that Replicated uses: choose another")
    for name, member in vars(cls).items():
        place, mark = f"{cls.__name__}.{name}", mark_of(member)
        if isinstance(member, _MUTABLE) and name not in annotated and name.islower():
            if not name.startswith("__"):
                raise TypeError(f"{place} needs an annotation to be state, or ClassVar if constant")
        elif not inspect.isfunction(member) and (mark or mark_of(_wrapped_by(member))):
            raise TypeError(f"{place} is marked, so it cannot be a {type(member).__name__}")
        elif name == "upgrade" and (mark or inspect.iscoroutinefunction(member)):
            raise TypeError(f"{place} runs when the version is raised: make it a plain method")
        for base in cls.__mro__[1:]:
            inherited = mark_of(vars(base).get(name))
            if inherited and (mark is None or mark.is_command != inherited.is_command):
                decorator = "@command" if inherited.is_command else "@query"
                raise TypeError(f"{place} overrides a method of {base.__name__}: add {decorator}")


def _annotated_names(cls: type) -> set[str]:
    """Returns the annotated attribute names, even if the annotations cannot be evaluated yet."""
    return set(get_annotations(cls, format=Format.FORWARDREF))


def _wrapped_by(member: object) -> object:
    return member.fget if isinstance(member, property) else getattr(member, "__func__", None)
