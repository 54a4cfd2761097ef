import pytest
from benchmarks.harness.counting.counted_cluster import find_valgrind
from benchmarks.harness.counting.profiles import read_profile, read_total
from benchmarks.harness.systems.system import NotInstalledError
from benchmarks.speed.instructions import measure, thousands

PROFILE = """\
events: Ir
summary: 1111

ob=/usr/bin/python3
fl=???
fn=walk
16 1
cfn=walk'2
calls=3 16
* 1110

fn=walk'2
+2 10
cfn=0x0000000000001234
calls=2 0
-1 1100

fn=0x0000000000001234
0 100
fn=0x0000000000005678
0 1000

totals: 1111
"""


def test_profile_counts_each_instruction_once(tmp_path):
    (tmp_path / "profile").write_text(PROFILE)
    own, inclusive = read_profile(tmp_path / "profile")
    assert own == {"walk": 11, "(without a name, in python3)": 1100}
    assert inclusive["walk"] == read_total(tmp_path / "profile") == 1111


@pytest.mark.soak
@pytest.mark.processes
@pytest.mark.usefixtures("_needs_compiler")
def test_two_counts_agree(tmp_path):
    try:
        find_valgrind()
    except NotInstalledError as error:
        pytest.skip(str(error))
    first, second = (thousands(measure(".", ["set"], 500, tmp_path)["set"], 500) for _ in range(2))
    assert first == pytest.approx(second, rel=0.01)
