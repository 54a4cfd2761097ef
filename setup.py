"""Compiles the core with mypyc, and the C of scripts, if `QUORATE_COMPILE` is 1.

pyproject.toml has everything else. docs/internals/changing.md has the rules for mypyc and for C.
"""

import ast
import contextlib
import hashlib
import io
import json
import os
import re
import shutil
import subprocess
import sys
import threading
import tomllib
import zlib
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from importlib import metadata
from pathlib import Path

from setuptools import Extension, setup
from setuptools.command.build_ext import build_ext

PACKAGE = Path("src/quorate")
NATIVE = PACKAGE / "kv/lua/native"
IS_CHECKOUT = "--inplace" in sys.argv
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache"), "quorate/objects")  # noqa: PTH111 - it does not fail without a home
MAX_CACHED_FILES = 2_000  # about six builds
MAX_COMPILERS = 8
COMMON_INCLUDES = re.compile(r'#include <Python.h>\n|(#include ["<]\S*__native\w*\.h[">]\n)+')
"""How mypyc begins the stub of a module, and its code. The latter headers have over 1 MB."""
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
    """Returns the modules that compiled-modules.toml names."""
    folders = tomllib.loads(Path("compiled-modules.toml").read_text())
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
        if isinstance(node, ast.ExceptHandler) and any(
            isinstance(part, ast.Await | ast.Yield | ast.YieldFrom) for part in ast.walk(node)
        ):  # while it is suspended, the thread's other code would seem to be handling the exception
            yield f"{source}:{node.lineno}: move the await or yield out of the except clause"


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
                opt_level=os.environ.get("QUORATE_OPTIMIZE", "2"),
                debug_level="0",
                multi_file=True,
                group_name="quorate.core",
                target_dir="build/mypyc",
            )
        finally:
            sys.stderr.write(output.getvalue())
    if "warning:" in output.getvalue():
        sys.exit("the compiled code would differ from its source: change the lines named above")
    # mypyc also lists its own headers, but not in a first build. Its version stands for them.
    modules[0].depends = [*map(str, Path("build/mypyc/quorate").glob("*.h"))]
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
        [
            (str(each.relative_to(folder)), each.stat().st_mtime_ns, zlib.crc32(each.read_bytes()))
            for each in sources
        ]
    )


def digest(files: Iterable[str], *settings: object) -> str:
    contents = [Path(file).read_bytes() for file in sorted(files)]
    return hashlib.sha256(b"\0".join([repr(settings).encode(), *contents])).hexdigest()


class QuickBuild(build_ext):
    """Compiles on all processors, parses headers once, and in a checkout reuses object files."""

    def build_extensions(self) -> None:
        self.force = True  # the times of files do not show that an option has changed
        self.parallel = min(os.cpu_count() or 1, MAX_COMPILERS)
        self._command = self.compiler.compiler_so
        self._tools = (
            subprocess.run([*self._command, "--version"], capture_output=True, check=False).stdout,  # noqa: S603
            self._command,
            sys.version,
            metadata.version("mypy"),
        )
        self._headers: set[Path] = set()
        self._header_lock = threading.Lock()
        self._compile, self.compiler.compile = self.compiler.compile, self._compile_all
        with ThreadPoolExecutor(self.parallel) as self._pool:
            super().build_extensions()

    def _compile_all(self, sources: list[str], **options: list[str]) -> list[str]:
        shared = digest(options["depends"], options["extra_postargs"], self._tools)

        def object_of(source: str) -> str:
            if not IS_CHECKOUT:
                return self._compile_one(source, options)
            cached = CACHE / f"{digest([source], shared)}.o"
            if not cached.exists():
                whole = shutil.copy(self._compile_one(source, options), f"{cached}.{os.getpid()}")
                Path(whole).replace(cached)  # another checkout may be reading the cache
            cached.touch()
            return str(cached)

        return [*self._pool.map(object_of, sources)]

    def _compile_one(self, source: str, options: dict[str, list[str]]) -> str:
        first = []
        if includes := COMMON_INCLUDES.match(Path(source).read_text("utf-8")):
            first = ["-include", str(self._precompiled(includes[0], options))]
        return self._compile([source], extra_preargs=first, **options)[0]

    def _precompiled(self, includes: str, options: dict[str, list[str]]) -> Path:
        """Returns a header with these lines. GCC and Clang read the `.gch` beside it instead."""
        header = Path(self.build_temp, f"{digest([], includes, options['extra_postargs'])}.h")
        with self._header_lock:
            if header not in self._headers:
                header.parent.mkdir(parents=True, exist_ok=True)
                header.write_text(includes)
                folders = [f"-I{each}" for each in options["include_dirs"] + self.include_dirs]
                files = ["-x", "c-header", str(header), "-o", f"{header}.gch"]
                self.compiler.spawn([*self._command, *folders, *files, *options["extra_postargs"]])
                self._headers.add(header)
        return header


def prepare_cache() -> None:
    """Creates the cache, or removes the files that were used least recently."""
    CACHE.mkdir(parents=True, exist_ok=True)
    for file in sorted(CACHE.glob("*.o"), key=os.path.getmtime)[:-MAX_CACHED_FILES]:
        file.unlink(missing_ok=True)


if os.environ.get("QUORATE_COMPILE") == "1" and {"build_ext", "bdist_wheel"} & set(sys.argv):
    sources = compiled_sources()
    records = {
        PACKAGE: checksums(PACKAGE, sources),
        NATIVE: checksums(NATIVE, NATIVE.glob("*.[ch]")),
    }
    modules = [native_extension(), *extensions(sources)]
    if IS_CHECKOUT:
        prepare_cache()
    setup(ext_modules=modules, cmdclass={"build_ext": QuickBuild})
    if IS_CHECKOUT:
        for folder, record in records.items():
            (folder / "compiled.json").write_text(record)
else:
    setup()
