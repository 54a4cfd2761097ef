"""The subprocess of `other_processes`: applies logs to a class and reports each step's outcome.

The command-line argument is a list of `ClassSource`s. The process reads a list of `ReplayRequest`s
from standard input. For each of them, it writes the places and outcomes of the steps to standard
output.

The process must import the user's class itself, even a class defined inside a test function.
"""

import ast
import importlib
import importlib.util
import os
import sys
from collections.abc import Iterator
from functools import reduce
from pathlib import Path
from types import CodeType, ModuleType
from typing import Any, NamedTuple

import msgspec

from quorate.classes.host import ClassHost
from quorate.raft.entry import Entry
from quorate.replica.replicated_state import ReplicatedState
from quorate.replica.sessions import SessionTable
from quorate.replica.settings import SessionLimits
from quorate.replica.state_machine import Place
from quorate.testing.classes.steps import StepInput, StepOutcome, SteppedMachine
from quorate.wire.announcement import LEVELS

IN_REPLAYER = "QUORATE_IN_REPLAYER"
"""The environment variable that marks a replayer process."""

Outcomes = list[tuple[Place, StepOutcome]]

_LOCALS = ".<locals>."
_DEFINITIONS = (ast.ClassDef, ast.FunctionDef, ast.AsyncFunctionDef, ast.Import, ast.ImportFrom)


class ClassSource(NamedTuple):
    """Where a class is defined."""

    module: str
    file: str
    qualified_name: str


class ReplayRequest(NamedTuple):
    """A log to replay, and the index in the source list of the class that applies it."""

    cls: int
    entries: list[Entry]


_sources_decoder = msgspec.json.Decoder(list[ClassSource])
_requests_decoder = msgspec.msgpack.Decoder(list[ReplayRequest])


def _replay(host: ClassHost, entries: list[Entry]) -> Outcomes:
    outcomes: Outcomes = []

    def run_step(machine: SteppedMachine, step: StepInput) -> bytes | None:
        changes = machine.changes
        reply = step.run()
        if step.place.position > 0 or machine.changes != changes:
            outcomes.append((step.place, StepOutcome.of(machine, reply)))
        return reply

    state = ReplicatedState(
        SteppedMachine(host, run_step), SessionTable(SessionLimits()), latest_level=LEVELS.highest
    )
    for entry in entries:
        state.apply(entry)
    return outcomes


def _main() -> None:
    sources = _sources_decoder.decode(sys.argv.pop())
    with os.fdopen(os.dup(sys.stdout.fileno()), "wb") as output:
        with open(os.devnull, "wb") as nowhere:  # noqa: PTH123 - no path of a file
            os.dup2(nowhere.fileno(), sys.stdout.fileno())  # the class may print
        hosts = [ClassHost(import_class(each), report=lambda _: None) for each in sources]
        requests = _requests_decoder.decode(sys.stdin.buffer.read())
        output.write(msgspec.msgpack.encode([_replay(hosts[cls], log) for cls, log in requests]))


# ---------------------------------------------------------------------- finding a class


def source_of(cls: type) -> ClassSource:
    """Returns where a class is defined.

    Raises:
        TypeError: no other process can define it.
    """
    module = sys.modules.get(cls.__module__)
    file = getattr(module, "__file__", None)
    if file is None or not Path(file).is_file():
        problem = "is not defined in a file"
    elif (name := _find_name(cls, module, file)) is None:
        problem = "cannot be found by its name"
    elif _LOCALS in name and (variable := _find_local_variable(file, name)):
        problem = f"uses the variable `{variable}` of the enclosing function"
    else:
        return ClassSource(cls.__module__, str(Path(file).resolve()), name)
    raise TypeError(
        f"{cls.__name__} {problem}. Another process has to import it, to try other hash seeds: "
        "define it at the top level of a module, or pass `tries_hash_seeds=False`"
    )


def _find_name(cls: type, module: object, file: str) -> str | None:
    """Returns a name that resolves to `cls`, whose own name may resolve to another version."""
    own = cls.__qualname__
    for name in (own, *vars(module)):
        if reduce(lambda owner, part: getattr(owner, part, None), name.split("."), module) is cls:
            return name
    is_local = _LOCALS in own and sum(code.co_qualname == own for code in _blocks_of(file)) == 1
    return own if is_local else None


def _find_local_variable(file: str, name: str) -> str | None:
    """Returns a variable that a local class or its helpers use, and that `_define_locals` lacks."""
    function = name.rpartition(_LOCALS)[0]
    blocks = {code.co_qualname: code for code in _blocks_of(file)}
    stand_in = next(_blocks_in(_compile_stand_in(file, function)))
    used = list(blocks[name].co_freevars)
    for variable in used:  # the list grows during the loop
        if variable not in stand_in.co_varnames + stand_in.co_cellvars:
            return variable
        if helper := blocks.get(function + _LOCALS + variable):
            used += [each for each in helper.co_freevars if each not in used]
    return None


def _blocks_of(file: str) -> Iterator[CodeType]:
    return _blocks_in(compile(Path(file).read_bytes(), file, "exec"))


def _blocks_in(code: CodeType) -> Iterator[CodeType]:
    """Yields the code of all functions and classes within a block, the outer ones first."""
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield constant
            yield from _blocks_in(constant)


def import_class(source: ClassSource) -> Any:  # noqa: ANN401 - the user's
    """Imports a class without running a test or a main program."""
    module = _import_module(source)
    function, _, path = source.qualified_name.rpartition(_LOCALS)
    first, *rest = path.split(".")
    names = _define_locals(module, source.file, function) if function else vars(module)
    return reduce(getattr, rest, names[first])


def _import_module(source: ClassSource) -> ModuleType:
    if source.module != "__main__":
        try:
            spec = importlib.util.find_spec(source.module)
        except ImportError:
            spec = None  # pytest may have given the module a name that does not lead to its file
        if spec is not None and spec.origin and Path(spec.origin).resolve() == Path(source.file):
            return importlib.import_module(source.module)
    name = "__quorate_main__" if source.module == "__main__" else source.module
    spec = importlib.util.spec_from_file_location(name, source.file)
    assert spec is not None
    assert spec.loader is not None
    module = sys.modules[name] = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def _define_locals(module: ModuleType, file: str, function: str) -> dict[str, Any]:
    """Runs only the definitions and imports in the body of a function; returns its variables."""
    defined: dict[str, Any] = {}
    exec(_compile_stand_in(file, function), vars(module), defined)  # noqa: S102 - the user's source
    variables: dict[str, Any] = defined[function.rpartition(".")[2]]()
    return variables


def _compile_stand_in(file: str, function: str) -> CodeType:
    """Compiles a module with a copy of `function` that keeps only definitions and imports."""
    tree = ast.parse(Path(file).read_bytes(), file)
    node: Any = tree
    for name in function.replace(_LOCALS, ".").split("."):
        node = next(each for each in ast.walk(node) if getattr(each, "name", None) == name)
    stand_in: Any = ast.parse(f"def {node.name}(): return locals()").body[0]
    stand_in.body[:0] = [
        statement for statement in node.body if isinstance(statement, _DEFINITIONS)
    ]
    tree.body = [each for each in tree.body if getattr(each, "module", None) == "__future__"]
    tree.body.append(stand_in)
    return compile(tree, file, "exec")


if __name__ == "__main__":
    _main()
