"""A machine on which Lua gives other results is refused before it applies an entry."""

import subprocess
import sys
from pathlib import Path

import pytest
from tests.support.running import error_of, quorate

from quorate.kv.lua.self_check import PROBES, TESTED_LUPA, compute_checksums
from quorate.kv.lua.strings import format_unsigned

pytestmark = pytest.mark.both_builds

OTHER_LUA = """
import lupa.lua51

class LuaRuntime(lupa.lua51.LuaRuntime):
    def execute(self, source, *arguments, **options):
        super().execute(b"math.fmod = function() return 0 end")
        return super().execute(source, *arguments, **options)

lupa.lua51.LuaRuntime = LuaRuntime
"""


@pytest.mark.long
def test_the_probes_have_their_checksums():
    assert compute_checksums() == {each.subject: each.checksums for each in PROBES}


def test_the_advised_version_is_the_tested_one():
    constraints = Path(__file__).parents[3] / "constraints/main.txt"
    assert f"lupa=={TESTED_LUPA}" in constraints.read_text().split()


def test_2_to_the_63_as_arm_hands_it_over():
    # `string.format('%x', 2^63)` stored 7fffffffffffffff on ARM, and 8000000000000000 on x86-64.
    assert format_unsigned(b"%x", 2**63 - 1) == format_unsigned(b"%x", 2.0**63) == b"8" + b"0" * 15


@pytest.fixture
def other_lua(tmp_path, monkeypatch):
    """Processes of the test get a Lua with another `math.fmod`."""
    (tmp_path / "sitecustomize.py").write_text(OTHER_LUA)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=":")


@pytest.mark.long
@pytest.mark.processes
@pytest.mark.usefixtures("other_lua")
def test_a_node_with_another_lua_does_not_start(tmp_path):
    member, data = "--member=1=127.0.0.1:1,127.0.0.1:2", tmp_path / "data"
    ended = quorate("serve", "--id=1", f"--data-dir={data}", member, "--initialize=c")
    assert "it differs in arithmetic. Run `pip install lupa==" in error_of(ended)
    assert not data.exists()


@pytest.mark.long
@pytest.mark.processes
@pytest.mark.usefixtures("other_lua")
def test_no_log_is_replayed_with_another_lua():
    program = "from quorate.restore.replay import Replay; Replay()"
    ended = subprocess.run([sys.executable, "-c", program], capture_output=True, check=False)
    assert b"ArchiveError: the Lua of lupa" in ended.stderr
