"""When the C of scripts runs, and that it keeps within its memory."""

import os
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

import pytest
from tests.support.soak import first_seed

from quorate.kv.lua.native.loading import REASON_FOR_NO_NATIVE

ROOT = Path(__file__).parents[3]
NATIVE = "quorate/kv/lua/native"
REASON = """
from quorate.kv.lua.native.loading import REASON_FOR_NO_NATIVE
from quorate.kv.lua.self_check import check_lua

check_lua()
print(REASON_FOR_NO_NATIVE)
"""
GROWTH = """
from quorate.runtime.process import resident_bytes
from quorate.server.process.memory_tuning import return_free_pages
from tests.kv.lua.host import EchoHost, run

host = EchoHost()
host.max_steps, host.max_bytes = 10**9, 2**29
run("return 1")
before = resident_bytes()
run("local t = {} for i = 1, 1e6 do t[i] = i .. ARGV[1] end", b"x" * 20, host=host)
list(return_free_pages())
print(resident_bytes() - before)
"""


def python(*arguments, **variables):
    command, environment = [sys.executable, *arguments], {**os.environ, **variables}
    done = subprocess.run(
        command, env=environment, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=False
    )
    assert done.returncode == 0, done.stdout
    return done.stdout


@pytest.mark.compiled
def test_the_c_runs_with_the_compiled_core():
    assert not REASON_FOR_NO_NATIVE


@pytest.mark.compiled
def test_the_lua_runs_after_a_change_to_the_c(tmp_path):
    shutil.copytree(ROOT / "src/quorate", tmp_path / "quorate")
    with (tmp_path / NATIVE / "lua_api.h").open("a") as file:
        file.write("/* changed */\n")
    assert "run `make compile` again" in python("-c", REASON, PYTHONPATH=str(tmp_path))


@pytest.mark.compiled
def test_the_lua_runs_if_lupa_exports_another_lua():
    other = "import lupa.lua51, lupa.lua54; lupa.lua51.__file__ = lupa.lua54.__file__"
    assert "exports no Lua 5.1" in python("-c", other + REASON)


@pytest.mark.compiled
def test_spare_blocks_do_not_pin_the_memory_of_a_large_script():
    """The last blocks that its collection freed were kept, and held 40 MiB of pages."""
    assert int(python("-c", GROWTH)) < 20 * 2**20


@pytest.mark.soak
@pytest.mark.processes
@pytest.mark.skipif(not shutil.which("gcc"), reason="needs gcc")
def test_sanitizers_find_nothing_in_the_c(tmp_path):
    built = shutil.ignore_patterns("*.so", "compiled.json")
    shutil.copytree(ROOT / "src/quorate", tmp_path / "quorate", ignore=built)
    checks = ["-fsanitize=address,undefined,float-cast-overflow", "-fno-sanitize-recover=all"]
    binary = tmp_path / NATIVE / f"extension{sysconfig.get_config_var('EXT_SUFFIX')}"
    options = ["-shared", "-fPIC", "-fvisibility=hidden", "-O1", "-Wall", "-Wextra", "-Werror"]
    sources = [f"-I{sysconfig.get_path('include')}", *binary.parent.glob("*.c")]
    subprocess.run(["gcc", *options, *checks, *sources, "-o", binary], check=True)
    variables = {
        "LD_PRELOAD": subprocess.getoutput("gcc -print-file-name=libasan.so"),
        "ASAN_OPTIONS": "detect_leaks=0",  # Python frees little when it ends
        "PYTHONMALLOC": "malloc",  # so that the use of a freed object shows
        "PYTHONPATH": str(tmp_path),
        "QUORATE_COMPILE": "1",
    }
    python("-m", "tests.kv.lua.codec_twins", "3000", str(first_seed()), **variables)
    python("-m", "tests.kv.lua.script_twins", "600", str(first_seed()), **variables)
    python("-m", "pytest", "tests/kv/lua/test_native_codecs.py", **variables)
    # The sanitizer holds 256 MiB of freed memory back, and a test there measures the process.
    variables["ASAN_OPTIONS"] += ":quarantine_size_mb=8"
    python("-m", "pytest", "tests/kv/lua/test_formulas.py", **variables)
