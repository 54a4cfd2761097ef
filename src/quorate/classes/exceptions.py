"""Carries an exception from a user's method to its caller.

A reply is part of the replicated state, and nodes compare their replies. So it holds only what is
equal on all nodes, also during an upgrade of the program or of Python: the names of the class, the
arguments and the attributes. The traceback and the interpreter's own wording stay on the node. The
caller's node adds them once it has executed the command too.
"""

import contextlib
import dis
import inspect
import sys
from traceback import StackSummary, walk_tb
from types import TracebackType
from typing import Any, NamedTuple

from quorate.classes.errors import UnstorableError
from quorate.classes.values.catalog import subclasses
from quorate.classes.values.codec import ValueCodec
from quorate.classes.values.kinds import type_name

MAX_FRAMES = 8
"""How many of the innermost frames the note of an exception shows."""

_LOCAL_ERRORS = (MemoryError, RecursionError, ImportError, SystemError)
_ARGS = vars(BaseException)["args"]  # a subclass may have a field or property of this name
_RAISE = dis.opmap["RAISE_VARARGS"]


def is_local(error: BaseException) -> bool:
    """Whether other nodes may not have got this error, so that this node has to stop.

    An OSError comes from the system if it has a number, unless the program has made it up, as in
    `raise FileNotFoundError(ENOENT, "no such job")` or `raise PermissionError(user, job)`.
    """
    if isinstance(error, BaseExceptionGroup):
        return any(map(is_local, error.exceptions))
    if isinstance(error, OSError):
        return isinstance(error.errno, int) and not _is_made_up(error)
    return isinstance(error, _LOCAL_ERRORS) or not isinstance(error, Exception | SystemExit)


def _is_made_up(error: OSError) -> bool:
    """Whether the program has raised it, and not to pass on an error of the system."""
    last = _innermost(error)
    if last is None:  # a member of a group that was never raised by itself
        return True
    package = last.tb_frame.f_globals.get("__name__", "").partition(".")[0]
    if package in sys.stdlib_module_names or not _is_raise_statement(last):
        return False
    return error.__context__ is None or not is_local(error.__context__)


def _innermost(error: BaseException) -> TracebackType | None:
    last = error.__traceback__
    while last is not None and last.tb_next is not None:
        last = last.tb_next
    return last


def _is_raise_statement(place: TracebackType) -> bool:
    return place.tb_frame.f_code.co_code[place.tb_lasti] == _RAISE


class StoredException(NamedTuple):
    """The part of an exception that is equal on all nodes. Each value is encoded by itself.

    Attributes:
        classes: the names of its class and of the bases.
        members: the exceptions of an `ExceptionGroup`.
    """

    classes: list[str]
    args: list[bytes]
    attributes: dict[str, bytes]
    members: "list[StoredException]"


class ExceptionOrigin(NamedTuple):
    """The part of an exception that stays on the node.

    Attributes:
        wording: the text, if the interpreter or a library in C has chosen it.
        frames: the file, line and function of the innermost frames.
    """

    cls: type[BaseException]
    wording: str | None
    frames: list[tuple[str, int, str, None]]

    def note(self) -> str:
        lines = "".join(StackSummary.from_list(self.frames).format())
        return f"Raised on the replicated object:\n{lines.rstrip()}"


def origin_of(error: BaseException) -> ExceptionOrigin:
    frames = [
        (frame.f_code.co_filename, line, frame.f_code.co_name, None)
        for frame, line in walk_tb(error.__traceback__)
        if not frame.f_globals.get("__name__", "").startswith("quorate.classes.")
    ]
    wording = _ARGS.__get__(error)[0] if _has_python_wording(error) else None
    return ExceptionOrigin(type(error), wording, frames[-MAX_FRAMES:])


def _has_python_wording(error: BaseException) -> bool:
    """Whether the only argument is a text that no `raise` statement has chosen."""
    if isinstance(error, KeyError):  # its argument is the key
        return False
    last, types = _innermost(error), [type(argument) for argument in _ARGS.__get__(error)]
    return last is not None and types == [str] and not _is_raise_statement(last)


def store_exception(error: BaseException, codec: ValueCodec, version: int) -> StoredException:
    """Encodes an exception. A value that cannot be stored is replaced by the name of its type."""

    def encode(value: object) -> bytes:
        try:
            return codec.encode(value, version=version)
        except UnstorableError:
            return codec.encode(f"<{type_name(type(value))}, which cannot be stored>")

    args, members = _ARGS.__get__(error), []
    if isinstance(error, BaseExceptionGroup):
        args = (error.message,)
        members = [store_exception(member, codec, version) for member in error.exceptions]
    elif _has_python_wording(error):
        args = ()
    attributes = {name: encode(value) for name, value in sorted(_attributes(error).items())}
    return StoredException(_names(type(error)), list(map(encode, args)), attributes, members)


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


def _names(cls: type) -> list[str]:
    return [type_name(base) for base in cls.__mro__ if issubclass(base, Exception)]


def rebuild_exception(
    stored: StoredException, origin: ExceptionOrigin | None, codec: ValueCodec
) -> Exception:
    """Makes the exception without its `__init__`, whose parameters need not be its `args`.

    `origin` is None if the node has got the reply with a snapshot, or has evicted the origin.
    """
    args = [codec.decode(argument) for argument in stored.args]
    if stored.members:
        args.append([rebuild_exception(member, None, codec) for member in stored.members])
    if not stored.classes:  # it must not end the caller's thread
        return RuntimeError("a replicated method has called sys.exit()", *args)
    if origin is not None and origin.wording is not None:
        args = [origin.wording]
    cls = _find_class(stored.classes) if origin is None else origin.cls
    built_in: Any = cls
    while built_in.__module__ != "builtins":
        built_in = built_in.__base__  # of several bases, the one that gives the layout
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
    assert isinstance(error, Exception)
    return error


def _find_class(names: list[str]) -> type[BaseException]:
    """Returns the loaded class with these names, or else the nearest base that is loaded."""
    loaded = [Exception, *subclasses(Exception)]
    for start, name in enumerate(names):
        for cls in reversed(loaded):
            if type_name(cls) == name and _names(cls) == names[start:]:
                return cls
    return Exception
