"""An operator that runs the manual's commands for upgrading plain processes, as they are printed.

Each machine has `/usr/local` in its own directory, and the page's addresses become those of the
test. pip would need a registry, so an installation is a script that runs the release's code.
"""

import re
import shlex
import subprocess

from tests.deploy.deployments import DOCS
from tests.integration.compatibility.released import NEXT_RELEASE
from tests.support.eventually import HANG_S

_PREFIX = "/usr/local"
_SERVERS = "10.0.0.1:7001,10.0.0.2:7001,10.0.0.3:7001"


def printed_blocks(page, heading):
    """Returns the blocks of commands in a section of a page, each as a list of lines."""
    section = (DOCS / "operate" / page).read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
    blocks = re.findall(r"```sh\n(.*?)\n *```", section, re.DOTALL)
    return [[line.strip() for line in block.splitlines()] for block in blocks]


def install_old_release(machine, program):
    """Installs a release as the manual does. The node always starts by the link."""
    link = machine.directory / "usr/local/bin/quorate"
    link.parent.mkdir(parents=True)
    link.symlink_to(_install(machine, f"{_PREFIX}/lib/quorate", program))
    machine.program = (str(link),)


def _install(machine, folder, program):
    script = machine.directory / folder.lstrip("/") / "bin/quorate"
    script.parent.mkdir(parents=True)
    script.write_text(f'#!/bin/sh\nexec {shlex.join(program)} "$@"\n')
    script.chmod(0o755)
    return script


class Operator:
    """Takes the steps of the page on these machines."""

    def __init__(self, machines):
        self._machines = {machine.node: machine for machine in machines}
        self._desk = machines[0]
        self._install, self._ask, self._stop, self._downgrade = printed_blocks(
            "upgrade.md", "Plain processes"
        )
        *_, self._back_up, self._raise = printed_blocks("upgrade.md", "The steps")

    def install(self):
        """Step 1."""
        make_folder, pip, *others = self._install
        folder = make_folder.removeprefix("python3 -m venv ")
        assert pip == f"QUORATE_COMPILE=1 {folder}/bin/pip install ."
        for machine in self._machines.values():
            _install(machine, folder, NEXT_RELEASE)
            self._run(machine, others)

    def ask(self):
        """Step 2; returns the output, and the machine that it names, if any."""
        output = self._run(self._desk, self._ask)
        named = re.search(r"^Safe: node (\d+) can be stopped now", output, re.MULTILINE)
        return output, named and self._machines[int(named[1])]

    def check_node(self, machine):
        """Step 2 with `--node`, for releases that the check cannot tell apart."""
        self._run(self._desk, [*self._ask[:-1], f"{self._ask[-1]} --node {machine.node}"])

    def restart(self, machine, *options):
        """Step 3."""
        pid = str(machine.status().pid)
        self._run(machine, [line.replace("PID", pid) for line in self._stop])
        assert machine.wait() == 0
        machine.start(*options)

    def back_up(self):
        """Step 4; returns the file."""
        self._run(self._desk, self._back_up)
        (backup,) = self._desk.directory.glob("*.tar")
        return backup

    def raise_level(self):
        """Step 5; returns the output."""
        return self._run(self._desk, self._raise)

    def go_back(self, machine, *options):
        """Takes the way back with one node."""
        lines = [line.replace("--node 2", f"--node {machine.node}") for line in self._downgrade]
        self._run(machine, lines)
        self.restart(machine, *options)

    def link_new_release(self, machine):
        """Repeats the end of step 1, after the way back."""
        self._run(machine, self._install[2:])

    def _run(self, machine, lines):
        """Runs commands, which have to succeed, with the variables that step 2 has exported."""
        exports = [line for line in self._ask if line.startswith("export ")]
        servers = ",".join(each.client for each in self._machines.values())
        script = "\n".join([f"PATH={_PREFIX}/bin:/usr/bin:/bin", *exports, *lines])
        assert _SERVERS in script, "the page has other addresses now"
        ended = subprocess.run(
            [
                "/bin/sh",
                "-ec",
                script.replace(_SERVERS, servers).replace(_PREFIX, f"$PWD{_PREFIX}"),
            ],
            cwd=machine.directory,
            env={},
            capture_output=True,
            text=True,
            timeout=HANG_S,
            check=False,
        )
        assert ended.returncode == 0, ended
        return ended.stdout
