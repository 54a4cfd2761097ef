import pytest
from benchmarks.harness.tables import read_cells
from benchmarks.sizes.large_data import PARTS, main


@pytest.mark.soak
@pytest.mark.processes
def test_every_part_prints_its_row(capsys):
    main(["--keys=50000", "--memory=256MiB", "--hurry=2"])
    cells = read_cells(capsys.readouterr().out)
    assert {row.partition(",")[0] for row, _ in cells} >= set(PARTS)
    assert "bytes per byte" in cells["disk, cycle 3", "result"]
