"""How a process finds the memory that it may use."""

import subprocess
import sys

import pytest

from quorate.runtime.process import cgroup_limit

V2 = "30 25 0:26 {top} /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate"
V1 = (
    "37 36 0:33 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu\n"
    "40 36 0:36 {top} /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n"
    "46 36 0:42 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw"
)
V1_FILE = "memory.limit_in_bytes"
V1_STATISTICS = "rss 5\nhierarchical_memory_limit 700\nhierarchical_memsw_limit 600\ntotal_rss 5"


@pytest.mark.parametrize(
    ("groups", "mounts", "files", "limit"),
    [
        ("0::/a/b", V2.format(top="/"), {"a/b/memory.max": "max", "a/memory.max": 700}, 700),
        ("0::/a", V2.format(top="/"), {"a/memory.max": 700, "a/memory.high": 600}, 600),
        ("0::/a", V2.format(top="/"), {"a/memory.max": "max", "b/memory.max": 700}, None),
        ("0::/", V2.format(top="/"), {"memory.max": 700}, 700),
        ("0::/pod/a", V2.format(top="/pod"), {"a/memory.max": 700}, 700),
        ("0::/elsewhere", V2.format(top="/pod"), {"memory.max": 700}, 700),
        (
            "4:memory:/a/b\n1:cpu:/c\n0::/",
            V1.format(top="/"),
            {f"memory/a/b/{V1_FILE}": 2**63, f"memory/a/{V1_FILE}": 700, f"cpu/c/{V1_FILE}": 1},
            700,
        ),
        ("4:memory:/docker/a", V1.format(top="/docker/a"), {f"memory/{V1_FILE}": 700}, 700),
        (
            "4:memory:/ecs/task/a",
            V1.format(top="/ecs/task/a"),
            {f"memory/{V1_FILE}": 2**63, "memory/memory.stat": V1_STATISTICS},
            700,
        ),
    ],
)
def test_the_lowest_limit_of_a_cgroup_and_its_ancestors(tmp_path, groups, mounts, files, limit):
    texts = {f"sys/fs/cgroup/{name}": text for name, text in files.items()}
    for name, text in {**texts, "proc/self/cgroup": groups, "proc/self/mountinfo": mounts}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{text}\n")
    assert cgroup_limit(tmp_path) == limit


def test_a_system_without_cgroups(tmp_path):
    assert cgroup_limit(tmp_path) is None


@pytest.mark.parametrize(
    ("kind", "found"), [("DATA", "200 `ulimit -d`"), ("AS", "168 `ulimit -v`")]
)
@pytest.mark.long
def test_a_limit_of_the_process_is_not_divided_among_nodes(kind, found):
    program = (
        f"import resource; resource.setrlimit(resource.RLIMIT_{kind}, (200 << 20, 200 << 20))\n"
        "from quorate.runtime.process import find_memory\n"
        "size, source = find_memory(nodes_on_machine=2, nodes_in_cgroup=2)\n"
        "print(size >> 20, source)"
    )
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == f"{found}\n"
