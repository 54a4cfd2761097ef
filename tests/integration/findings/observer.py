"""Looks for a finding of a real node where an operator would: `explain`, log and metrics."""

import re
from pathlib import Path

from tests.support.eventually import eventually
from tests.support.in_process import quorate_text
from tests.support.steady import steady

from quorate.compilation import IS_COMPILED


def impatient(module="quorate.cli"):
    """Returns a replacement for the `quorate` command, whose findings appear sooner."""
    return steady(str(Path(__file__).with_name("impatient.py")), module)


def lines_of(explained):
    """The lines of `explain`, without the finding of every interpreted node in a network."""
    lines = explained.stdout.splitlines()
    return [line for line in lines if IS_COMPILED or not line.endswith("[core-interpreted]")]


class Observer:
    """Watches one node.

    Args:
        server: its client address.
        read_log: returns its log.
        options: what commands need to log in there.
    """

    def __init__(self, server, read_log, options=()):
        self._options = ("--servers", server, *options)
        self._read_log = read_log

    @classmethod
    def of(cls, cluster, node):
        return cls("{}:{}".format(*cluster.address(node)), lambda: cluster.log(node))

    def run(self, *words, text=""):
        return quorate_text(*words, *self._options, stdin=text)

    def sees(self, name):
        """Waits for a finding, and returns what `explain` prints."""

        def has_begun():
            # The log lags by one check, so it may still show an earlier case that has ended.
            return self._open_in_log(name) > 0 and self._metric(name) == 1

        eventually(has_begun, f"the log and the metric report {name}")
        explained = self.run("explain").stdout
        assert name in explained
        assert "nothing is wrong" not in explained
        return explained

    def sees_end(self, name, meanwhile=lambda: None):
        """Waits until a finding has ended, and returns what `explain` prints."""

        def has_ended():
            meanwhile()
            # Just after a restart, the log may not have reported the finding yet.
            return self._open_in_log(name) == 0 and self._metric(name) == 0

        eventually(has_ended, f"the log and the metric report the end of {name}")
        return eventually(lambda: self._explained_without(name), f"explain omits {name}")

    def _explained_without(self, name):
        explained = self.run("explain").stdout  # other nodes may report it a moment longer
        return None if name in explained else explained

    def _open_in_log(self, name):
        of_this_process = self._read_log().rpartition(" serves clients on ")[2]
        ended = re.findall(rf"finding {name}(?: \(.*\))? has ended", of_this_process)
        return of_this_process.count(f"finding {name}: ") - len(ended)

    def _metric(self, name):
        metrics = self.run("shell", text="QUORATE.METRICS\n").stdout
        return int(re.search(rf"quorate_finding{{name=\W+{name}\W[^}}]*}} (\d)", metrics)[1])
