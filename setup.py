"""Compiles the core with mypyc, and the C of scripts, if `QUORATE_COMPILE` is 1.

pyproject.toml has everything else. CONTRIBUTING.md has the rules for compiled modules and for C.
"""

import ast
import contextlib
import io
import json
import os
import sys
import tomllib
import zlib
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from setuptools import Extension, setup
from setuptools.command.build_ext import build_ext

PACKAGE = Path("src/quorate")
NATIVE = PACKAGE / "kv/lua/native"
MAX_COMPILERS = 8
C_OPTIONS = (
    "-fvisibility=hidden",  # functions that are not exported are called without a look-up
    "-ffp-contract=off",  # a fused `a * b + c` is rounded once, so processors would differ
)
MYPY_OPTIONS = (
    "--follow-imports=silent",  # other modules, and other versions of libraries, stop no build
    "--no-warn-unused-ignores",
    "--warn-unreachable",  # mypyc makes such a line raise an error, even if mypy is mistaken
)


def compiled_sources() -> list[Path]:
    """Returns the modules that pyproject.toml names."""
    folders = tomllib.loads(Path("pyproject.toml").read_text())["tool"]["quorate"]["compiled"]
    return [PACKAGE / folder / f"{name}.py" for folder, names in folders.items() for name in names]


def mistranslations(source: Path) -> Iterator[str]:
    """Yields an error for each place to which mypyc would silently give another meaning."""
    for node in ast.walk(ast.parse(source.read_bytes())):
        if isinstance(node, ast.ClassDef) and (
            node.keywords or any(ast.unparse(base).endswith("Struct") for base in node.bases)
        ):  # it drops the options of a class, and so changes the encoding of a struct
            yield f"{source}:{node.lineno}: move {node.name} to a module that is not compiled"
        if isinstance(node, ast.Slice) and any(
            isinstance(part, ast.Call) and ast.unparse(part.func) not in {"len", "max", "min"}
            for part in ast.walk(node)
        ):  # it evaluates the bounds twice, for a memoryview or a bytearray
            yield f"{source}:{node.lineno}: move the call out of the slice"


def extensions(sources: list[Path]) -> list[Extension]:
    """Translates the modules to C: one library, so that they call each other directly."""
    from mypyc.build import mypycify  # noqa: PLC0415 - only there if it is needed

    if errors := [error for source in sources for error in mistranslations(source)]:
        sys.exit("\n".join(errors))
    version = f"--python-version={sys.version_info.major}.{sys.version_info.minor}"
    with contextlib.redirect_stdout(io.StringIO()) as output:
        try:
            modules = mypycify(
                [
                    *MYPY_OPTIONS,
                    version,
                    *map(str, sources),
                ],
                opt_level="2",
                debug_level="0",
                multi_file=True,
                group_name="quorate.core",
                target_dir="build/mypyc",
            )
        finally:
            sys.stderr.write(output.getvalue())
    if "warning:" in output.getvalue():
        sys.exit("the compiled code would differ from its source: change the lines named above")
    for module in modules:
        module.include_dirs.append("build/mypyc/quorate")  # mypyc omits it for a dotted group name
        module.extra_compile_args = [*module.extra_compile_args, *C_OPTIONS]
    return modules


def native_extension() -> Extension:
    return Extension(
        "quorate.kv.lua.native.extension",
        sources=sorted(map(str, NATIVE.glob("*.c"))),
        depends=sorted(map(str, NATIVE.glob("*.h"))),
        extra_compile_args=["-std=c11", "-O2", "-Wall", "-Wextra", *C_OPTIONS],
        optional=True,  # if it does not compile, its twins in Lua run beside the compiled core
    )


def checksums(folder: Path, sources: Iterable[Path]) -> str:
    """Returns the `compiled.json` of a folder, for `quorate.compilation`."""
    return json.dumps(
        {str(each.relative_to(folder)): zlib.crc32(each.read_bytes()) for each in sources}
    )


class ParallelBuild(build_ext):
    """Compiles the files of one library on all processors; setuptools would use one."""

    def build_extensions(self) -> None:
        compile_in_order = self.compiler.compile

        def compile_together(sources: list[str], **options: object) -> list[str]:
            with ThreadPoolExecutor(min(os.cpu_count() or 1, MAX_COMPILERS)) as pool:
                return [*pool.map(lambda source: compile_in_order([source], **options)[0], sources)]

        self.compiler.compile = compile_together
        super().build_extensions()


if os.environ.get("QUORATE_COMPILE") == "1" and {"build_ext", "bdist_wheel"} & set(sys.argv):
    sources = compiled_sources()
    records = {
        PACKAGE: checksums(PACKAGE, sources),
        NATIVE: checksums(NATIVE, NATIVE.glob("*.[ch]")),
    }
    modules = [native_extension(), *extensions(sources)]
    setup(ext_modules=modules, cmdclass={"build_ext": ParallelBuild})
    if "--inplace" in sys.argv:
        for folder, record in records.items():
            (folder / "compiled.json").write_text(record)
else:
    setup()
