"""A host for the sandbox that needs no keyspace."""

import hashlib

from quorate.kv.lua.sandbox import Sandbox

SANDBOX = Sandbox()


class EchoHost:
    """Answers a command with the reply that is given for its name, or else with its last word."""

    def __init__(self, **replies):
        self.steps = self.seed = 0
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


def run(script, *arguments, host=None, sandbox=None):
    source = script.encode()
    sha = hashlib.sha1(source).hexdigest().encode()
    return (sandbox or SANDBOX).run_script(source, sha, [], arguments, host or EchoHost())
