"""Asks the rules of all job libraries about a command."""

from typing import Final

from quorate.client.core.pipelines.requests import Words
from quorate.proxy.core.jobs.arq import ArqRules
from quorate.proxy.core.jobs.celery import CeleryRules
from quorate.proxy.core.jobs.dramatiq import DramatiqRules
from quorate.proxy.core.jobs.rq import RqRules
from quorate.proxy.core.jobs.rules import JobRules, ResentJob
from quorate.proxy.core.jobs.sidekiq import SidekiqRules

_NO_RULES: Final[list[JobRules]] = []


class JobLibraries:
    """The `JobRules` of one proxy, indexed by command so that most commands cost one lookup."""

    def __init__(self) -> None:
        self._all = [ArqRules(), CeleryRules(), DramatiqRules(), RqRules(), SidekiqRules()]
        self._by_command: dict[bytes, list[JobRules]] = {}
        for rules in self._all:
            for name in rules.commands:
                self._by_command.setdefault(name, []).append(rules)

    def rules_for(self, name: bytes) -> list[JobRules]:
        return self._by_command.get(name, _NO_RULES)

    def taker_of(self, command: Words) -> JobRules | None:
        """Returns the rules for which this command is a take."""
        name = command[0].upper()
        for rules in self.rules_for(name):
            if rules.is_take(name, command):
                return rules
        return None

    def resent_job(self, command: Words) -> ResentJob | None:
        name = command[0].upper()
        for rules in self.rules_for(name):
            if (job := rules.resent_job(name, command)) is not None:
                return job
        return None

    def observe_reply(self, command: Words, reply: bytes) -> None:
        name = command[0].upper()
        for rules in self.rules_for(name):
            rules.observe_reply(name, command, reply)

    def wakes_workers(self, command: Words) -> bool:
        name = command[0].upper()
        return any(rules.wakes_workers(name, command) for rules in self.rules_for(name))

    def key_of_follow_up(self, commands: list[Words], *, is_worker: bool) -> bytes:
        return max([rules.key_of_follow_up(commands, is_worker=is_worker) for rules in self._all])

    def without_jobs(self, command: Words) -> Words:
        name = command[0].upper()
        for rules in self.rules_for(name):
            command = rules.without_jobs(name, command)
        return command

    def claims_job(self, command: Words) -> bool:
        name = command[0].upper()
        return any(rules.claims_job(name, command) for rules in self.rules_for(name))

    def may_miss(self, channel: bytes) -> bool:
        return any(rules.may_miss(channel) for rules in self._all)
