"""The rule for arq, which polls a sorted set for the jobs that are due."""

from quorate.client.core.pipelines.requests import Words
from quorate.proxy.core.jobs.rules import JobRules


class ArqRules(JobRules):
    def __init__(self) -> None:
        super().__init__([b"ZRANGEBYSCORE"])

    def without_jobs(self, name: bytes, command: Words) -> Words:
        """Replaces the current time, so that no job is due."""
        is_poll = len(command) == 7 and command[1].startswith(b"arq:queue")
        return [*command[:3], b"-inf", *command[4:]] if is_poll else command
