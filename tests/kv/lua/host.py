"""A host for the sandbox that needs no keyspace."""

import hashlib

from quorate.kv.lua.host import LEVEL_6, LEVEL_8, MAX_SCRIPT_STEPS, Host
from quorate.kv.lua.sandbox import Sandbox
from quorate.kv.scripting.host import LEAST_SCRIPT_BYTES

SANDBOX, LEVEL_6_SANDBOX = Sandbox(LEVEL_8), Sandbox(LEVEL_6)
MAX_STEPS = MAX_SCRIPT_STEPS * LEVEL_6.units_per_step // LEVEL_8.units_per_step
"""As much work as level 6 allows, so that endless scripts end soon."""


class EchoHost(Host):
    """Answers a command with the reply that is given for its name, or else with its last word."""

    seed = 0

    def __init__(self, **replies):
        self.steps = 0
        self.max_steps, self.max_bytes = MAX_STEPS, LEAST_SCRIPT_BYTES
        self.replies = {name.encode(): reply for name, reply in replies.items()}
        self.calls = []
        self.lines = []

    def call(self, words):
        self.calls.append(words)
        reply = self.replies.get(words[0], words[-1])
        if isinstance(reply, Exception):
            raise reply
        return reply

    def may_call(self, words):
        return self.replies.get(words[0])

    def log(self, level, text):
        self.lines.append((level, text))


class Level6Host(EchoHost):
    def __init__(self, **replies):
        super().__init__(**replies)
        self.max_steps = MAX_SCRIPT_STEPS


def run(script, *arguments, host=None, sandbox=None):
    source = script.encode()
    sha = hashlib.sha1(source).hexdigest().encode()
    return (sandbox or SANDBOX).run_script(source, sha, [], [*arguments], host or EchoHost())


def run_at_level_6(script, *arguments, host=None):
    return run(script, *arguments, host=host or Level6Host(), sandbox=LEVEL_6_SANDBOX)
