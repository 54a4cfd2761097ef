"""The rule for arq, whose workers compete for each job with a `WATCH`."""

from quorate.client.core.pipelines.requests import Words
from quorate.proxy.core.jobs.rules import JobRules


class ArqRules(JobRules):
    def __init__(self) -> None:
        super().__init__([b"PSETEX"])

    def claims_job(self, name: bytes, command: Words) -> bool:
        return len(command) == 4 and command[1].startswith(b"arq:in-progress:")
