"""The machines of the migration guide, on which a page's commands run as they are printed.

A machine is a directory, and the page's addresses become local ports. `sudo` is left out, and the
commands of `systemctl` start and stop real servers as child processes.
"""

import contextlib
import os
import re
import shlex
import subprocess
import textwrap

from tests.deploy.deployments import DOCS
from tests.support.eventually import HANG_S
from tests.support.running import QUORATE

from quorate.runtime.net.local_ports import free_ports

MASTER, REPLICA, PROXY = "cache:6379", "replica:6379", "127.0.0.1:6379"
SENTINEL = "sentinel:26379"
NODES = [f"10.0.0.{node}:7001" for node in (1, 2, 3)]
_ADDRESSES = [PROXY, MASTER, REPLICA, SENTINEL, *NODES, *(f"10.0.0.{n}:8001" for n in (1, 2, 3))]
_MACHINES = {"Redis": ["master", "replica"], "Sentinel": ["sentinel"]}


def printed_blocks(page):
    """Returns the blocks of shell commands on a page of `docs/operate`."""
    blocks = re.findall(r"```sh\n(.*?)\n *```", (DOCS / "operate" / page).read_text(), re.DOTALL)
    return [textwrap.dedent(block) for block in blocks]


class Site(contextlib.ExitStack):
    """Runs commands, and kills the remaining processes on exit."""

    def __init__(self, directory, redis_programs):
        super().__init__()
        self.directory = directory
        self.ports = dict(zip(_ADDRESSES, free_ports(len(_ADDRESSES)), strict=True))
        self._environment = {"PATH": f"{directory}/bin:{redis_programs}:{os.defpath}"}
        self._exports = []
        self._services = {}
        self.write("bin/quorate", f'#!/bin/sh\nexec {shlex.join(QUORATE)} "$@"\n').chmod(0o755)

    def write(self, name, text):
        path = self.directory / name
        path.parent.mkdir(exist_ok=True)
        path.write_text(textwrap.dedent(text))
        return path

    def run(self, block):
        """Runs a block on the machines that its comment names, and returns the output."""
        place = re.match(r"# on each (\w+) machine\n(.*)", block, re.DOTALL)
        if place:
            return "".join(self._run_on(machine, place[2]) for machine in _MACHINES[place[1]])
        output = self._run_on("desk", block)
        self._exports += re.findall(r"^export .*", block, re.MULTILINE)
        return output

    def start(self, machine, block, **options):
        """Starts a block's only command in the background."""
        command = re.sub(r"^#.*\n", "", block)
        return self._shell(machine, f"exec {command}", **options)

    def _run_on(self, machine, script):
        script = script.replace("sudo ", "")
        match script.split():
            case ["systemctl", "enable", "--now", service]:
                self._services[machine, service] = self.start(machine, f"{service} {machine}/conf")
            case ["systemctl", "disable", "--now", service]:
                process = self._services.pop((machine, service))
                process.terminate()
                assert process.wait(HANG_S) == 0
            case _:
                process = self._shell(machine, script, stdout=subprocess.PIPE)
                output, _ = process.communicate(timeout=HANG_S)
                assert process.returncode == 0, (script, output)
                return output
        return ""

    def _shell(self, machine, script, **options):
        script = "\n".join([*(self._exports if machine == "desk" else []), script])
        script = re.sub(r"/var/lib/(redis|quorate)", machine, script)
        script = script.replace("-h cache -p 6379", f"-h 127.0.0.1 -p {self.ports[MASTER]}")
        script = re.sub(r"[\w.]+:\d{4,5}", lambda at: f"127.0.0.1:{self.ports[at[0]]}", script)
        process = subprocess.Popen(
            ["/bin/sh", "-ec", script],
            cwd=self.directory,
            env=self._environment,
            text=True,
            **options,
        )
        self.callback(process.wait)
        self.callback(process.kill)
        return process
