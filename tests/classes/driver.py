"""Drives the machine of a class as its node would."""

from quorate.classes.host import ClassHost, CommandCall
from quorate.classes.machine import ClassMachine

START_MS = 1_800_000_000_000


class OneNode:
    """Executes each command in an entry of its own."""

    def __init__(self, cls, *, level=7, **options):
        self.level = level
        self.incidents = []
        self.host = ClassHost(cls, report=self.incidents.append, **options)
        self.machine = ClassMachine(self.host)
        self.index, self.date_ms = 0, START_MS

    @property
    def instance(self):
        return self.machine.instance

    def enter(self, after_s=0):
        self.index += 1
        self.date_ms += round(after_s * 1000)
        self.machine.enter(index=self.index, date_ms=self.date_ms, level=self.level)

    def reply_to(self, method, /, *args, **kwargs):
        call = self.host.prepare(method, args, kwargs)
        if not isinstance(call, CommandCall):
            return self.machine.query(call)
        self.enter()
        return self.machine.apply(call.data)

    def call(self, method, /, *args, **kwargs):
        return self.host.result_of(self.reply_to(method, *args, **kwargs))

    def restart(self):
        """Replaces the machine by one that has restored its snapshot."""
        sections, digest = list(filter(None, self.machine.snapshot())), self.machine.digest()
        self.machine = ClassMachine(self.host)
        self.machine.enter(index=self.index, date_ms=self.date_ms, level=self.level)
        for section in sections:
            self.machine.restore(section)
        assert self.machine.digest() == digest
