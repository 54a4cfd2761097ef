"""The compiled core does what its source does, and never runs in place of a changed source."""

import ast
import os
import shutil
import subprocess
import sys
import tomllib
import zipfile
from pathlib import Path

import pytest

from quorate.compilation import IS_COMPILED, advice_on_speed
from quorate.kv.formats.entries import LoggedCommand, encode_request
from quorate.kv.machine import KeyValueMachine
from quorate.node.calls.replies import encode_write_reply

ROOT = Path(__file__).parents[2]
LIVES = """
import sys
from quorate.simulator.settings import RunOptions
from quorate.verification.swarm.runs import simulate

for seed in range(1, 4):
    result = simulate(RunOptions(seed=seed, seconds=3, **dict.fromkeys(sys.argv[1:], True)))
    assert result.failure is None, result.failure
    print(result.report, result.faults)
"""
LOADED = """
from quorate import compilation
from quorate.raft import core

print(compilation.BUILD, core.__file__[-3:], *compilation.advice_on_speed())
"""


def python(*arguments, cwd=None, **variables):
    return subprocess.run(
        [sys.executable, *arguments],
        env={**os.environ, **variables},
        cwd=cwd,
        capture_output=True,
        text=True,
        check=False,
    )


def output(program, *arguments, **variables):
    ended = python("-c", program, *arguments, **variables)
    assert ended.returncode == 0, ended.stderr
    return ended.stdout


@pytest.mark.compiled
@pytest.mark.parametrize("options", [[], ["churn"], ["upgrade"]])
def test_a_seed_gives_the_same_life_on_both_builds(options):
    assert output(LIVES, *options) == output(LIVES, *options, QUORATE_COMPILE="0")


@pytest.mark.compiled
def test_the_variable_chooses_the_source():
    assert output(LOADED).startswith("compiled .so")
    assert output(LOADED, QUORATE_COMPILE="0").startswith("interpreted .py")


@pytest.mark.compiled
@pytest.mark.parametrize("before", ["", "import quorate.client.clerk.blocking"])
def test_a_sub_interpreter_runs_the_source(before):
    """Under mod_wsgi, importing a compiled client raised a `TypeError`."""
    host = f"""{before}
import _interpreters, sys
failure = _interpreters.exec(_interpreters.create("legacy"), sys.argv[1])
assert failure is None, failure.formatted
"""
    inside = f"from quorate import Clerk, Redis{LOADED}import sys; sys.stdout.flush()"
    assert output(host, inside).startswith("interpreted .py")


@pytest.mark.compiled
@pytest.mark.parametrize("changed", ["kv/machine.py", "compiled.json"])
def test_the_source_runs_after_a_change(tmp_path, changed):
    shutil.copytree(ROOT / "src/quorate", tmp_path / "quorate")
    assert output(LOADED, PYTHONPATH=str(tmp_path)).startswith("compiled .so")
    with (tmp_path / "quorate" / changed).open("a") as file:
        file.write("# changed\n")
    said = output(LOADED, PYTHONPATH=str(tmp_path))
    assert said.startswith("interpreted .py")
    assert "run `make compile` again" in said


@pytest.mark.long
def test_no_pattern_with_parts_is_bound_to_a_name():
    """mypyc binds the name wrongly, which made every replicated `SET` fail in an import."""
    for folder, names in tomllib.loads((ROOT / "compiled-modules.toml").read_text()).items():
        for name in names:
            tree = ast.parse((ROOT / f"src/quorate/{folder}/{name}.py").read_text())
            for node in ast.walk(tree):
                if isinstance(node, ast.MatchAs):
                    has_parts = isinstance(node.pattern, ast.MatchOr | ast.MatchSequence)
                    assert not has_parts, f"{folder}/{name}.py:{node.lineno}"


def test_only_an_interpreted_core_is_reported():
    assert any("core is interpreted" in line for line in advice_on_speed()) != IS_COMPILED


@pytest.mark.compiled
@pytest.mark.parametrize(
    ("source", "error"),
    [
        ("import msgspec\nclass Point(msgspec.Struct): ...", "move Point to a module"),
        ("rest = memoryview(b'ab')[int(input()) :]", "move the call out of the slice"),
        ("def f():\n try: ...\n except OSError: yield", "move the await or yield out of"),
        ("squares = (n * n for n in range(3))", "would differ from its source"),
    ],
)
def test_code_that_would_change_its_meaning_is_not_compiled(tmp_path, source, error):
    (tmp_path / "compiled-modules.toml").write_text('kv = ["new"]')
    (tmp_path / "src/quorate/kv").mkdir(parents=True)
    (tmp_path / "src/quorate/kv/new.py").write_text(source)
    ended = python(ROOT / "setup.py", "build_ext", cwd=tmp_path, QUORATE_COMPILE="1")
    assert ended.returncode == 1
    assert error in ended.stderr


@pytest.mark.long
@pytest.mark.parametrize("wanted", ["", "0", "1"])
def test_a_wheel_needs_the_compiler_only_if_asked(wanted):
    program = "import quorate_build; print(quorate_build.get_requires_for_build_wheel())"
    needed = output(program, cwd=ROOT, PYTHONPATH=str(ROOT / "src"), QUORATE_COMPILE=wanted)
    assert "mypy==" in needed if wanted == "1" else needed == "[]\n"


def test_wheels_are_built_by_the_compiler_that_is_tested():
    compiler = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["quorate"]["compiler"]
    assert compiler in (ROOT / "constraints/main.txt").read_text().splitlines()


def package_files():
    """Returns the modules and data files of the checkout, named as in a wheel."""
    return {
        str(path.relative_to(ROOT / "src"))
        for path in (ROOT / "src/quorate").rglob("*")
        if path.is_file() and path.suffix not in {".pyc", ".so"} and path.name != "compiled.json"
    }


@pytest.mark.compiled
def test_the_source_package_gives_a_wheel_without_a_compiler(tmp_path):
    ignored = shutil.ignore_patterns(".*", "build", "tests", "*.egg-info", "__pycache__")
    checkout = shutil.copytree(ROOT, tmp_path / "checkout", ignore=ignored)
    build = "import runpy, sys; runpy.run_path('src/quorate_build.py')[sys.argv[1]](sys.argv[2])"
    output(build, "build_sdist", tmp_path, cwd=checkout)
    subprocess.run(["tar", "-xf", *tmp_path.glob("*.tar.gz")], cwd=tmp_path, check=True)
    (unpacked,) = tmp_path.glob("quorate-*/")
    assert (unpacked / "compiled-modules.toml").exists()
    output(build, "build_wheel", tmp_path, cwd=unpacked, CC="false", QUORATE_COMPILE="")
    with zipfile.ZipFile(*tmp_path.glob("*-none-any.whl")) as wheel:
        assert package_files() <= set(wheel.namelist())
        assert not [name for name in wheel.namelist() if name.endswith((".so", "compiled.json"))]


@pytest.mark.long
def test_large_counters_leak_no_memory():
    machine = KeyValueMachine()
    machine.enter(index=1, date_ms=1, level=2)
    machine.apply(encode_request(LoggedCommand(0, "", [b"SET", b"n", b"%d" % 2**62])))
    increment = encode_request(LoggedCommand(0, "", [b"INCR", b"n"]))
    before = sys.getallocatedblocks()
    for n in range(1, 10_000):
        assert encode_write_reply(machine.apply(increment), 2) == b":%d\r\n" % (2**62 + n)
    assert sys.getallocatedblocks() - before < 5_000
