"""Simulated clients for users: an administrator changes them, and visitors log in and work."""

import random
from collections.abc import Sequence
from itertools import count, islice
from typing import NamedTuple

from quorate.protocol.replies import ErrorReply
from quorate.testing.simulator.checks.user_history import (
    ADMIN_PASSWORD,
    ALL_RIGHTS,
    GUARDED_KEYS,
    Rights,
    UserConnection,
    UserHistory,
    UserVersion,
)
from quorate.testing.simulator.machines.scheduler import Scheduler
from quorate.testing.simulator.workloads.admin_logins import AdminLogins
from quorate.testing.simulator.workloads.scripted_client import Script
from quorate.wire.resp_client import ReceivedReply

_NAMES = ("shop", "mail")
_CHANGE_PAUSE_US = 150_000
_CALL_PAUSE_US = 100_000
_DELETIONS = 0.15
_RECONNECTS = 0.1


class _GuardedCall(NamedTuple):
    lines: Sequence[str]
    needed: Rights
    element: str = ""


class UserScripts:
    """The scripts of one run.

    Attributes:
        history: judges the replies.
    """

    def __init__(self, logins: AdminLogins, scheduler: Scheduler, rng: random.Random) -> None:
        self.history = UserHistory()
        self._logins = logins
        self._scheduler = scheduler
        self._rng = rng
        self._numbers = count()
        self._deputy = 0
        self._failed_logins = 0
        self._open_for_changes = rng.choice((5, 10, 30))

    @property
    def memory_in_keys(self) -> int:
        """The memory for users, failed logins and refusals, as an equivalent number of keys."""
        return 200 + 4 * self._failed_logins

    def administer(self, _address: str) -> Script:
        """Changes users, and at some time sets the first password.

        A change without a reply could take effect at any later time. So a *deputy* user makes the
        changes, and each connection first deletes the deputy of the one before.
        """
        history, deputy = self.history, f"deputy-{self._deputy + 1}"
        replies = yield [
            f"AUTH default {ADMIN_PASSWORD}",
            f"ACL DELUSER deputy-{self._deputy}",
            f"ACL SETUSER {deputy} on nopass +acl",
            f"AUTH {deputy} any",
        ]
        if _code(replies) != "OK":
            self._failed_logins += 1
            return
        self._deputy += 1
        self._logins.avoid_earlier_levels()
        while self._rng.random() > _RECONNECTS:
            name, line, version = self._draw_change()
            history.begin_change(name, version)
            if _code((yield [line])) != "OK":
                return
            history.acknowledge_change(name, self._scheduler.now)
            yield _CHANGE_PAUSE_US

    def _draw_change(self) -> tuple[str, str, UserVersion]:
        rng, now, counts = self._rng, self._scheduler.now, self.history.counts
        if counts["changes"] >= self._open_for_changes and not counts["first passwords"]:
            line = f"ACL SETUSER default >{ADMIN_PASSWORD}"
            return "default", line, UserVersion((ADMIN_PASSWORD,), ALL_RIGHTS, now)
        name = rng.choice(_NAMES)
        if rng.random() < _DELETIONS:
            return name, f"ACL DELUSER {name}", UserVersion(sent_at=now)
        password = rng.choice([f"word-{now}", *self.history.recent_passwords(name)[-2:]])
        rights = rng.sample(sorted(ALL_RIGHTS), rng.randint(0, len(ALL_RIGHTS)))
        switch = rng.choice(("on", "on", "on", "on", "off"))
        line = " ".join([f"ACL SETUSER {name} reset {switch} >{password} +@all", *rights])
        return name, line, UserVersion((password,) * (switch == "on"), frozenset(rights), now)

    def visit(self, address: str) -> Script:
        """Logs in with a password that is or was right, or not at all, and reads and writes."""
        rng, history, begun = self._rng, self.history, self._scheduler.now
        name = rng.choice((*_NAMES, *_NAMES, "default"))
        passwords = (
            ["", "any", ADMIN_PASSWORD] if name == "default" else history.recent_passwords(name)
        )
        visit = UserConnection(
            name, rng.choice(passwords or ["any"]), begun, self._logins.knows_users(address)
        )
        if visit.password and (code := _code((yield [f"AUTH {name} {visit.password}"]))) != "OK":
            self._failed_logins += 1
            history.check_reply(visit, frozenset(), code, begun=begun, now=self._scheduler.now)
            return
        while rng.random() > _RECONNECTS:
            calls = [self._draw_call() for _ in range(rng.choice((1, 1, 3)))]
            begun = self._scheduler.now
            replies = iter((yield [line for call in calls for line in call.lines]))
            for call in calls:
                own = list(islice(replies, len(call.lines)))
                code = _code(own)
                history.check_reply(visit, call.needed, code, begun=begun, now=self._scheduler.now)
                is_split = call.lines[0] == "MULTI" and own[0] != b"OK"
                if call.element and not is_split:
                    history.note_append(call.element, code)
            yield _CALL_PAUSE_US

    def _draw_call(self) -> _GuardedCall:
        read, written = self._rng.choices(GUARDED_KEYS, k=2)
        reads, writes = frozenset({f"%R~{read}"}), frozenset({f"%W~{written}"})
        element = f"element-{next(self._numbers)}"
        get, append = f"GETRANGE {read} 0 0", f"APPEND {written} {element}\n"
        return self._rng.choice(
            (
                _GuardedCall([get], reads),
                _GuardedCall([f"QUORATE.READ {read}"], reads),
                _GuardedCall([append], writes, element),
                _GuardedCall(["MULTI", get, append, "EXEC"], reads | writes, element),
                _GuardedCall([f"QUORATE.EXEC 0 4 {get} 3 {append}"], reads | writes, element),
            )
        )


def _code(replies: Sequence[ReceivedReply]) -> str:
    """Returns the code of the first error, or `OK`."""
    return next((reply.code for reply in replies if isinstance(reply, ErrorReply)), "OK")
