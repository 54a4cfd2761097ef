"""Finds a class of the user again in a new process, also one that a test function defines."""

import ast
import importlib
import importlib.util
import inspect
import sys
from functools import reduce
from pathlib import Path
from types import ModuleType
from typing import Any, NamedTuple

_LOCALS = ".<locals>."
_DEFINITIONS = (ast.ClassDef, ast.FunctionDef, ast.AsyncFunctionDef, ast.Import, ast.ImportFrom)


class ClassSource(NamedTuple):
    """Where a class is defined."""

    module: str
    file: str
    qualified_name: str


def source_of(cls: type) -> ClassSource:
    """Returns where a class is defined.

    Raises:
        TypeError: no other process can define it.
    """
    file = getattr(sys.modules.get(cls.__module__), "__file__", None)
    if file is None or not Path(file).is_file():
        problem = "is not defined in a file"
    elif variable := _find_local_variable(cls):
        problem = f"uses the variable `{variable}` of the function around it"
    else:
        return ClassSource(cls.__module__, str(Path(file).resolve()), cls.__qualname__)
    raise TypeError(
        f"{cls.__name__} {problem}. Another process has to import it, to try other hash seeds: "
        "define it at the top level of a module, or pass `tries_hash_seeds=False`"
    )


def _find_local_variable(cls: type) -> str | None:
    """Returns a variable that a local class uses, and that no definition or import sets."""
    for member in vars(cls).values() if _LOCALS in cls.__qualname__ else ():
        if inspect.isfunction(method := inspect.unwrap(member)):
            for name, value in inspect.getclosurevars(method).nonlocals.items():
                if not (callable(value) or inspect.ismodule(value)):
                    return name
    return None


def import_class(source: ClassSource) -> Any:  # noqa: ANN401 - the user's
    """Imports a class, and runs no test and no main program."""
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
    defined: dict[str, Any] = {}
    exec(compile(tree, file, "exec"), vars(module), defined)  # noqa: S102 - the user's own source
    variables: dict[str, Any] = defined[node.name]()
    return variables
