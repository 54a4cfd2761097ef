"""Encodes the outcome of a command or query: a result, an exception, or why there is neither.

A reply is part of the replicated state, and nodes compare their replies. It therefore stores only
the parts of an exception that are identical on all nodes, even during an upgrade of the application
or of Python: the class names, the arguments and the attributes. The traceback, the cause and any
message written by Python itself are called the exception's *origin*, and stay local to each node.
The caller's node adds them once it has executed the command too. The origin also tells the
exception's class from other classes of the same name.

Versions of Python also differ in the arguments, attributes and classes of the standard library's
errors. Since `Since.PORTABLE_ERRORS`, these *details* belong to the origin too.

An error that may not occur on every node (`is_local`) becomes a reply only if it occurs on all
members.
"""

import contextlib
import dis
import inspect
import sys
import zlib
from collections import OrderedDict, defaultdict
from itertools import zip_longest
from traceback import StackSummary, walk_tb
from types import FunctionType, ModuleType, TracebackType
from typing import Any, NamedTuple
from weakref import WeakSet

import msgspec

from quorate.classes.definition import ClassDefinition
from quorate.classes.errors import ResultLostError, UnstorableError, VersionNotInForceError
from quorate.classes.values.catalog import advising, subclasses
from quorate.classes.values.codec import ANY_VERSION, ValueCodec
from quorate.classes.values.kinds import type_name
from quorate.classes.values.libraries import package_of
from quorate.codec.errors import DECODER_ERRORS
from quorate.replica.state_machine import IncompatibleClassError

MAX_RESULT_BYTES = 1024 * 1024
"""The maximum size of a command's reply, which every node stores until the caller receives it."""
MAX_ORIGINS = 4096
"""The number of recent exceptions whose origins a node remembers."""
MAX_DETAIL_BYTES = 32 * 1024 * 1024
"""The total size of the details in those origins."""

MAX_FRAMES = 8
"""How many of the innermost frames the note of an exception shows."""
MAX_CAUSES = 4
"""The maximum length of the `__cause__` chain that a node remembers."""
MAX_CAUSE_VALUE_BYTES = 4096
"""A larger argument or attribute of a cause, such as a whole JSON document, is left out."""


_RESULT, _EXCEPTION, _LOST, _NOT_IN_FORCE = b"=", b"!", b"?", b"<"  # the first byte of a reply

DROPPED_REPLY = _LOST + b"the command was executed, but its result has been evicted"


class ReplyCodec:
    """Encodes the replies of one node, and turns them into results and exceptions."""

    def __init__(self, definition: ClassDefinition) -> None:
        self._codec = definition.reply_codec
        self._classes = _ExceptionClasses(definition.cls)
        self._none = _RESULT + self._codec.encode(None)  # the most common reply
        self._origins: OrderedDict[int, _ExceptionOrigin] = OrderedDict()  # by `hash` of the reply
        self._detail_bytes = 0

    def of_result(self, name: str, result: object, version: int) -> bytes:
        if result is None:
            return self._none
        try:
            return _RESULT + self._codec.encode(result, "its result", version=version)
        except UnstorableError as error:
            return _LOST + f"{name} was executed, but {error}".encode(errors="replace")

    def of_exception(
        self, name: str, error: BaseException, call: bytes, version: int, *, place: bytes = b""
    ) -> bytes:
        """Encodes an exception. The call's checksum tells the origins of equal exceptions apart.

        With the command's `place` in the log, the reply omits the details of Python's own errors.
        """
        stored = _store_exception(error, self._codec, version)
        origin = _origin_of(error, self._codec)
        if place and (portable := _without_details(error, stored)) != stored:
            details = msgspec.msgpack.encode(stored)
            if len(details) > MAX_RESULT_BYTES:
                short = _store_exception(error, self._codec, version, MAX_CAUSE_VALUE_BYTES)
                details = msgspec.msgpack.encode(short)
            stored, origin, call = portable, origin._replace(details=details), call + place
        reply = _EXCEPTION + msgspec.msgpack.encode((name, zlib.crc32(call), stored))
        self._keep_origin(hash(reply), origin)
        return reply

    def _keep_origin(self, key: int, origin: _ExceptionOrigin) -> None:
        replaced = self._origins.get(key)
        self._detail_bytes += len(origin.details) - (len(replaced.details) if replaced else 0)
        self._origins[key] = origin
        self._origins.move_to_end(key)
        while len(self._origins) > MAX_ORIGINS or self._detail_bytes > MAX_DETAIL_BYTES:
            _, evicted = self._origins.popitem(last=False)
            self._detail_bytes -= len(evicted.details)
            self._classes.remember(evicted)

    def lacks_origin(self, reply: bytes) -> bool:
        """Whether the reply is an exception that this node has not seen being raised."""
        return reply[:1] == _EXCEPTION and hash(reply) not in self._origins

    def encode_origin(self, reply: bytes) -> bytes:
        """Encodes what this node knows of an exception's origin, for a client."""
        try:
            origin = self._find_origin(reply, {})
        except DECODER_ERRORS:  # the client has sent something else than an exception
            return b""
        return self._codec.encode(_plain_origin(origin, self._classes))

    def _find_origin(self, reply: bytes, received: dict[str, Any]) -> _ExceptionOrigin:
        if not received and (origin := self._origins.get(hash(reply))):
            return origin
        stored = _exception_decoder.decode(reply[1:])[2]
        if details := received.get("details", b""):
            stored = _cause_decoder.decode(details)
        origin = self._classes.origin_from(stored, received, _loaded_classes())
        return origin._replace(details=details)

    def result_of(self, reply: bytes, origin: bytes = b"") -> Any:  # noqa: ANN401 - as annotated
        """Returns a new copy of the result, or raises the exception; see `encode_origin`."""
        if reply == self._none:
            return None
        tag, body = reply[:1], reply[1:]
        if tag == _LOST:
            with advising():
                raise ResultLostError(body.decode())
        if tag == _NOT_IN_FORCE:
            raise VersionNotInForceError(body.decode())
        try:
            if tag == _RESULT:
                return self._codec.decode(body)
            error = self._rebuild(reply, origin)
        except IncompatibleClassError as unknown:  # the reply arrived in a snapshot
            raise ResultLostError(f"the command was executed, but {unknown}") from None
        raise error

    def _rebuild(self, reply: bytes, received: bytes) -> Exception:
        name, _, stored = _exception_decoder.decode(reply[1:])
        origin = self._find_origin(reply, self._codec.decode(received) if received else {})
        if origin.details:
            stored = _cause_decoder.decode(origin.details)
        error = _rebuild_exception(stored, origin, self._codec)
        note = origin.note() if origin.frames else f"Raised in {name}()."
        # `add_note` fails on a frozen exception.
        vars(error).setdefault("__notes__", []).append(note)
        return error


def refusal(error: VersionNotInForceError) -> bytes:
    """Returns the reply to a call that was not executed because of its version."""
    return _NOT_IN_FORCE + str(error).encode()


def extend_checksum(checksum: int, reply: bytes) -> int:
    """Adds a reply to a checksum. Of an error, whose wording may change, only the kind counts."""
    kind = reply[:1]
    return zlib.crc32(reply if kind == _RESULT else kind, checksum)


def limited(name: str, reply: bytes) -> bytes:
    """Replaces the reply to a command if it is too large to be stored."""
    if len(reply) <= MAX_RESULT_BYTES:
        return reply
    outcome = "result" if reply[:1] == _RESULT else "exception"
    text = f"{name} was executed, but its {outcome} has more than {MAX_RESULT_BYTES} bytes"
    return _LOST + f"{text}: fetch large results with a query".encode()


# ---------------------------------------------------------------------- node-local errors

_LOCAL_ERRORS = (MemoryError, RecursionError, ImportError, SystemError)
_RAISE = dis.opmap["RAISE_VARARGS"]


def is_local(error: BaseException) -> bool:
    """Whether this error may not occur on other nodes, so the cluster must decide on it.

    An OSError with an errno is assumed to come from the operating system, unless the application
    created it, as in `raise FileNotFoundError(ENOENT, "no such job")` or
    `raise PermissionError(user, job)`.
    """
    if isinstance(error, BaseExceptionGroup):
        return any(map(is_local, error.exceptions))
    if isinstance(error, OSError):
        return isinstance(error.errno, int) and not _is_made_up(error)
    return isinstance(error, _LOCAL_ERRORS) or not isinstance(error, Exception | SystemExit)


def _is_made_up(error: OSError) -> bool:
    """Whether the application raised this error itself, other than to wrap a system error."""
    last = _innermost(error)
    if last is None:  # a member of a group that was never raised by itself
        return True
    if _is_in_standard_library(last) or not _is_raise_statement(last):
        return False
    return error.__context__ is None or not is_local(error.__context__)


def _innermost(error: BaseException) -> TracebackType | None:
    last = error.__traceback__
    while last is not None and last.tb_next is not None:
        last = last.tb_next
    return last


def _is_in_standard_library(place: TracebackType) -> bool:
    return place.tb_frame.f_globals.get("__name__", "").partition(".")[0] in sys.stdlib_module_names


def _is_raise_statement(place: TracebackType) -> bool:
    return place.tb_frame.f_code.co_code[place.tb_lasti] == _RAISE


# ---------------------------------------------------------------------- exceptions for the caller

_ARGS = vars(BaseException)["args"]  # a subclass may have a field or property of this name


class _StoredException(NamedTuple):
    """The part of an exception that is equal on all nodes. Each value is encoded by itself."""

    classes: list[str]
    """The names of the exception's class and its base classes."""
    args: list[bytes]
    attributes: dict[str, bytes]
    members: list[_StoredException]
    """The exceptions of an `ExceptionGroup`."""


_exception_decoder = msgspec.msgpack.Decoder(tuple[str, int, _StoredException])
_cause_decoder = msgspec.msgpack.Decoder(_StoredException)


class _ExceptionOrigin(NamedTuple):
    """The part of an exception that stays on the node."""

    cls: type[BaseException]
    wording: str | None
    """The message, if it came from the interpreter or a C library."""
    frames: list[tuple[str, int, str, None]]
    """The file, line and function of the innermost frames."""
    cause: tuple[_StoredException, _ExceptionOrigin] | None
    members: list[_ExceptionOrigin]
    details: bytes = b""
    """The whole `_StoredException`, encoded, if the reply has only a part of it."""

    def note(self) -> str:
        lines = "".join(StackSummary.from_list(self.frames).format())
        return f"Raised on the replicated object:\n{lines.rstrip()}"


def _origin_of(
    error: BaseException, codec: ValueCodec, causes: int = MAX_CAUSES
) -> _ExceptionOrigin:
    frames = [
        (frame.f_code.co_filename, line, frame.f_code.co_name, None)
        for frame, line in walk_tb(error.__traceback__)
        if not frame.f_globals.get("__name__", "").startswith("quorate.classes.")
    ]
    wording = _ARGS.__get__(error)[0] if _has_python_wording(error) else None
    if package_of(type(error)) == "pydantic_core":  # its errors have no arguments
        wording = str(error)[:MAX_CAUSE_VALUE_BYTES]
    cause = None
    if causes and isinstance(error.__cause__, Exception):
        stored = _store_exception(error.__cause__, codec, ANY_VERSION, MAX_CAUSE_VALUE_BYTES)
        cause = stored, _origin_of(error.__cause__, codec, causes - 1)
    group = error.exceptions if isinstance(error, BaseExceptionGroup) else ()
    members = [_origin_of(each, codec, 0)._replace(frames=[]) for each in group]
    return _ExceptionOrigin(type(error), wording, frames[-MAX_FRAMES:], cause, members)


def _plain_origin(origin: _ExceptionOrigin, classes: _ExceptionClasses) -> dict[str, Any]:
    """Converts an origin to storable values, keyed by name so that later releases can add more."""
    plain: dict[str, Any] = {"wording": origin.wording, "frames": origin.frames}
    plain["paths"] = [path for base in _bases(origin.cls) for path in classes.paths_to(base)]
    plain["members"] = [_plain_origin(each, classes) for each in origin.members]
    if origin.details:
        plain["details"] = origin.details
    if origin.cause is not None:
        stored, inner = origin.cause
        plain["cause"] = msgspec.msgpack.encode(stored), _plain_origin(inner, classes)
    return plain


def _has_python_wording(error: BaseException) -> bool:
    """Whether the only argument is a message that did not come from a `raise` statement."""
    if isinstance(error, KeyError):  # its argument is the key
        return False
    last, types = _innermost(error), [type(argument) for argument in _ARGS.__get__(error)]
    return last is not None and types == [str] and not _is_raise_statement(last)


def _store_exception(
    error: BaseException, codec: ValueCodec, version: int, max_bytes: int = sys.maxsize
) -> _StoredException:
    """Encodes an exception. A value that cannot be stored is replaced by the name of its type."""

    def encode(value: object) -> bytes:
        try:
            data = codec.encode(value, version=version)
        except UnstorableError:
            return codec.encode(f"<{type_name(type(value))}, which cannot be stored>")
        return data if len(data) <= max_bytes else codec.encode(f"<large {type_name(type(value))}>")

    args, members = _ARGS.__get__(error), []
    if isinstance(error, BaseExceptionGroup):
        args = (error.message,)
        members = [_store_exception(each, codec, version, max_bytes) for each in error.exceptions]
    elif _has_python_wording(error):
        args = ()
    attributes = {name: encode(value) for name, value in sorted(_attributes(error).items())}
    return _StoredException(_names(type(error)), list(map(encode, args)), attributes, members)


def _without_details(error: BaseException, stored: _StoredException) -> _StoredException:
    """Returns the part of an exception that does not depend on the version of Python."""
    group = error.exceptions if isinstance(error, BaseExceptionGroup) else ()
    members = list(map(_without_details, group, stored.members, strict=True))
    if group or not _is_from_python(error):
        return stored._replace(members=members)
    lasting = [base for base in _bases(type(error)) if not _is_library_class(base)]
    return _StoredException(list(map(type_name, lasting)), [], {}, [])


def _is_from_python(error: BaseException) -> bool:
    """Whether the interpreter, the standard library or C code has chosen the error's details."""
    last = _innermost(error)
    if _is_library_class(type(error)) or (last is not None and _is_in_standard_library(last)):
        return True
    return last is not None and not _is_raise_statement(last) and type(error) is not KeyError


def _is_library_class(cls: type) -> bool:
    """Whether the standard library defines the class, other than as a built-in."""
    return cls.__module__ != "builtins" and package_of(cls) in sys.stdlib_module_names


def _attributes(error: BaseException) -> dict[str, Any]:
    slots = [
        name
        for cls in type(error).__mro__
        if cls.__module__ != "builtins"
        for name, member in vars(cls).items()
        if inspect.ismemberdescriptor(member) and hasattr(error, name)
    ]
    if isinstance(error, OSError):  # `args` lacks these
        slots += [name for name in ("filename", "filename2") if getattr(error, name) is not None]
    return vars(error) | {name: getattr(error, name) for name in slots}


def _bases(cls: type) -> list[type]:
    return [base for base in cls.__mro__ if issubclass(base, Exception)]


def _names(cls: type) -> list[str]:
    return list(map(type_name, _bases(cls)))


def _rebuild_exception(
    stored: _StoredException, origin: _ExceptionOrigin, codec: ValueCodec
) -> Exception:
    """Rebuilds an exception without calling `__init__`, whose parameters may differ from `args`."""
    args = [codec.decode(argument) for argument in stored.args]
    if stored.members:
        pairs = zip(stored.members, origin.members, strict=True)
        args.append([_rebuild_exception(*pair, codec) for pair in pairs])
    if not stored.classes:  # `SystemExit` must not stop the caller's thread
        return RuntimeError("a replicated method has called sys.exit()", *args)
    if origin.wording is not None:
        args = [origin.wording]
    cls = origin.cls
    built_in: Any = cls
    while built_in.__module__ != "builtins":
        built_in = built_in.__base__  # the base class that determines the memory layout
    try:
        error = built_in.__new__(cls, *args)
    except TypeError:  # only its extension module can make it, as with pydantic's errors
        args = [type_name(cls), *args]
        error = built_in(*args)
    with contextlib.suppress(TypeError):  # the user's class may have replaced `args`
        built_in.__init__(error, *args)  # sets such fields as `UnicodeError.reason`
    _ARGS.__set__(error, tuple(args))
    for name, value in stored.attributes.items():
        object.__setattr__(error, name, codec.decode(value))
    if origin.cause is not None:
        with contextlib.suppress(IncompatibleClassError):  # a client may lack a type in it
            object.__setattr__(error, "__cause__", _rebuild_exception(*origin.cause, codec))
    assert isinstance(error, Exception)
    return error


_ClassesByName = dict[str, list[type[Exception]]]


def _loaded_classes() -> _ClassesByName:
    loaded: _ClassesByName = defaultdict(list)
    for cls in dict.fromkeys(subclasses(Exception)):
        loaded[type_name(cls)].append(cls)
    return loaded


class _ExceptionClasses:
    """Finds an exception's class in this process, given the replicated class that raised it."""

    def __init__(self, replicated: type) -> None:
        self._globals = {
            type_name(base): getattr(sys.modules.get(base.__module__), "__dict__", {})
            for base in replicated.__mro__
            if package_of(base) != "quorate"
        }
        self._raised: WeakSet[type] = WeakSet()

    def remember(self, evicted: _ExceptionOrigin) -> None:
        """Records the classes of an evicted origin, so that no namesake is preferred to them."""
        self._raised.update(_bases(evicted.cls))
        for member in evicted.members:
            self.remember(member)

    def paths_to(self, cls: type) -> list[str]:
        """Returns the names that identify a class in another process, the most reliable first.

        A module may have another name there, such as `__main__`. So if the module of the replicated
        class defines or imports the class, the first path starts at the replicated class.
        """
        paths = [
            f"{owner}:{cls.__qualname__}"
            for owner, names in self._globals.items()
            if names.get("__name__") == cls.__module__ or names.get(cls.__name__) is cls
        ]
        return [*paths, f"{cls.__module__}.{cls.__qualname__}"]

    def origin_from(
        self, stored: _StoredException, plain: dict[str, Any], loaded: _ClassesByName
    ) -> _ExceptionOrigin:
        """Reverses `_plain_origin`. `plain` is empty if the origin is unknown."""
        cause = None
        if "cause" in plain:
            inner = _cause_decoder.decode(plain["cause"][0])
            cause = inner, self.origin_from(inner, plain["cause"][1], loaded)
        pairs = zip_longest(stored.members, plain.get("members", ()))
        members = [self.origin_from(member, known or {}, loaded) for member, known in pairs]
        cls = self._find(stored.classes, plain.get("paths"), loaded)
        return _ExceptionOrigin(cls, plain.get("wording"), plain.get("frames", []), cause, members)

    def _find(
        self, names: list[str], paths: list[str] | None, loaded: _ClassesByName
    ) -> type[Exception]:
        """Returns the class with these names, or else its nearest base that can be identified.

        Without the origin's paths, the class must be the only one with its names, or the only one
        that the application uses.
        """
        for start, name in enumerate(names):
            alike = [cls for cls in loaded[name] if _names(cls) == names[start:]]
            by_path = {path: cls for cls in alike for path in self.paths_to(cls)}
            if paths is not None:
                found = [by_path[path] for path in paths if path in by_path][:1]
            else:
                found = list(set(by_path.values()))
                found = list(filter(self._is_used, found)) or found
            if len(found) == 1:
                return found[0]
        return Exception

    def _is_used(self, cls: type) -> bool:
        """Whether the class was raised here, or the application imports from its package."""
        values = [value for names in self._globals.values() for value in list(names.values())]
        modules = [each.__name__ for each in values if type(each) is ModuleType]
        modules += [
            each.__module__ for each in values if issubclass(type(each), type | FunctionType)
        ]
        packages = {str(module).partition(".")[0] for module in modules}
        return cls in self._raised or package_of(cls) in packages
