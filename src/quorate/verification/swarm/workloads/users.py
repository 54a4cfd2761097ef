"""The `--users` workload: an administrator changes ACL users while visitors log in and work.

The check uses only the administrator's commands and their replies, and shares no code with the
product. A call must not be executed if it was forbidden for its whole duration. It must not be
rejected if it was allowed for its whole duration.

The clients of other workloads are unaware of users. `AdminLogins` logs them in as `default`, with
the password that this user will get later. So none of their calls fails when that password is set.
"""

from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import count, islice
from typing import NamedTuple

from quorate.node.node import Node
from quorate.protocol.levels import Since
from quorate.protocol.replies import ErrorReply
from quorate.simulator.checks.history import NEVER
from quorate.simulator.cluster import SimulatedCluster
from quorate.simulator.machines.network import ClientStream, Dial, StreamClient
from quorate.simulator.settings import RunOptions
from quorate.simulator.violations import HistoryError
from quorate.storage import users_file
from quorate.verification.swarm.workloads.base import Script, Workload, value_at
from quorate.wire.resp_client import ReceivedReply, encode_command

_GUARDED_KEYS = ("left", "right")
_ADMIN_PASSWORD = "secret"  # noqa: S105 - of simulated clusters

_Rights = frozenset[str]
"""Rules such as `%R~left`."""
_ALL_RIGHTS = frozenset(f"%{right}~{key}" for right in "RW" for key in _GUARDED_KEYS)


# ---------------------------------------------------------------------- the check


@dataclass
class _UserVersion:
    """One state of a user."""

    passwords: tuple[str, ...] | None = ()
    """The valid passwords; None if any is valid."""
    rights: _Rights | None = None
    """The user's permissions; None if the user does not exist."""
    sent_at: int = 0
    """The earliest time at which this version could have been in force."""
    acknowledged_at: int | None = None
    """A time by which this version had come into force; None if unknown."""
    replaced_at: int | None = None
    """The latest time at which this version could have been in force; None if it may still be."""

    def accepts(self, password: str) -> bool:
        return self.passwords is None or password in self.passwords


@dataclass
class UserConnection:
    """One connection of a user."""

    name: str
    password: str
    """The login password; empty if the client does not log in."""
    begun: int
    knows_users: bool
    """Whether the node knew at `begun` that the cluster's feature level supports users.

    A node that did not know may reject a valid login.
    """
    served_at: int | None = None
    """When the first data command succeeded; None until then."""


class _UserHistory:
    """Checks each reply as it arrives, and raises `HistoryError` for a wrong one."""

    def __init__(self, counts: Counter[str]) -> None:
        self._counts = counts
        self._versions = defaultdict[str, list[_UserVersion]](lambda: [_UserVersion()])
        self._versions["default"] = [_UserVersion(None, _ALL_RIGHTS)]
        self._is_executed: dict[str, bool] = {}  # by element

    def begin_change(self, name: str, version: _UserVersion) -> None:
        """Records the start of a change. No earlier, different change may still be in flight."""
        self._versions[name].append(version)

    def acknowledge_change(self, name: str, now: int) -> None:
        """Notes that the last change of a user was executed."""
        *earlier, last = self._versions[name]
        last.acknowledged_at = now
        for version in earlier:
            version.replaced_at = version.replaced_at or now
        self._counts["first passwords" if name == "default" else "changes"] += 1

    def recent_passwords(self, name: str) -> list[str]:
        return [word for each in self._versions[name][-3:] for word in each.passwords or ()]

    def _since(self, visit: UserConnection, time: int) -> list[_UserVersion]:
        """Returns the versions that may have been in force at or after `time`."""
        return [each for each in self._versions[visit.name] if (each.replaced_at or NEVER) > time]

    def check_reply(
        self, visit: UserConnection, needed: _Rights, code: str, *, begun: int, now: int
    ) -> None:
        """Checks the reply to a call that needs these rights. `code` is `OK` or an error code."""
        allowed = {
            needed <= each.rights for each in self._since(visit, begun) if each.rights is not None
        }
        match code:
            case "OK":
                is_right = True in allowed and self._may_be_logged_in(visit, begun)
                visit.served_at = visit.served_at or now
            case "NOPERM":
                is_right = False in allowed
            case "NOAUTH" | "WRONGPASS":
                is_right = not visit.knows_users or self._may_be_shut_out(visit)
            case _:
                return
        self._counts[code] += 1
        if not is_right:
            what = "forbidden" if code == "OK" else "allowed"
            raise HistoryError(
                f"{sorted(needed) or 'the login'} was {what} from {begun} to {now}, and was "
                f"answered {code}: {visit}"
            )

    def _may_be_logged_in(self, visit: UserConnection, begun: int) -> bool:
        if visit.name == "default":  # its first password also applies to open connections
            return any(each.accepts(visit.password) for each in self._since(visit, begun))
        if visit.served_at is None:
            return any(each.accepts(visit.password) for each in self._since(visit, visit.begun))
        return not any(
            visit.served_at <= each.sent_at and each.acknowledged_at <= begun
            for each in self._versions[visit.name]
            if each.rights is None and each.acknowledged_at is not None
        )

    def _may_be_shut_out(self, visit: UserConnection) -> bool:
        versions = self._since(visit, visit.begun)
        if visit.name != "default" and visit.served_at is not None:
            return any(each.rights is None for each in versions)
        return not all(each.accepts(visit.password) for each in versions)

    def note_append(self, element: str, code: str) -> None:
        """Records the outcome that a client got for a write."""
        if code != "UNKNOWN":
            self._is_executed[element] = code in {"OK", "EXECUTED"}

    def check_values(self, values: bytes) -> None:
        """Checks that the final values contain all executed elements and no rejected ones."""
        found = Counter(values.decode().split())
        for element, is_executed in self._is_executed.items():
            if found[element] != is_executed:
                told = "executed" if is_executed else "refused"
                raise HistoryError(f"{element} was {told}, and is there {found[element]} times")


# ---------------------------------------------------------------------- other workloads


class AdminLogins:
    """Makes connections that are logged in before their client gets them."""

    def __init__(self, cluster: SimulatedCluster) -> None:
        self._cluster = cluster
        self._early: list[ClientStream] = []
        self._avoids_earlier_levels = False

    def knows_users(self, address: str) -> bool:
        """Whether a server knows that the cluster's feature level supports users."""
        server = self._cluster.server_at(address)
        node = server.node
        if node is None or node.gateway.level < Since.USERS:
            return False
        return node.state.level >= Since.USERS or users_file.FILE_NAME in server.disk.files.names()

    def dial(self, address: str, client: StreamClient) -> ClientStream:
        stream = _LoggingIn(address, client, self._cluster.dial).stream
        if not self.knows_users(address):
            self._early.append(stream)
            if self._avoids_earlier_levels:
                self.avoid_earlier_levels()
        return stream

    def avoid_earlier_levels(self) -> None:
        """From now on, closes connections to nodes that would submit commands without a user."""
        self._avoids_earlier_levels = True
        while self._early:
            self._early.pop().close()


class _LoggingIn:
    """Sends `AUTH` on a stream, and then hands the stream to its client."""

    def __init__(self, address: str, client: StreamClient, dial: Dial) -> None:
        self._client = client
        self._reply = b""
        self.stream = dial(address, self)

    def connected(self) -> None:
        self.stream.send_to_server(encode_command("AUTH", "default", _ADMIN_PASSWORD))

    def data_received(self, data: bytes) -> None:
        if self._reply.endswith(b"\n"):
            self._client.data_received(data)
            return
        self._reply += data
        if self._reply == b"+OK\r\n":
            self._client.connected()
        else:
            assert not self._reply.endswith(b"\n"), f"the administrator is refused: {self._reply!r}"

    def connection_lost(self) -> None:
        self._client.connection_lost()


# ---------------------------------------------------------------------- the clients

_VISITORS = 4
_NAMES = ("shop", "mail")
_CHANGE_PAUSE_US = 150_000
_CALL_PAUSE_US = 100_000
_DELETIONS = 0.15
_RECONNECTS = 0.1


class _GuardedCall(NamedTuple):
    lines: Sequence[str]
    needed: _Rights
    element: str = ""


class UserWorkload(Workload):
    name = "users"

    def __init__(self, cluster: SimulatedCluster, logins: AdminLogins, options: RunOptions) -> None:
        super().__init__(cluster, cluster.dial, options)
        self.clients["administrator"] = self.scripted(self._administer)
        self.clients |= {f"visitor-{n}": self.scripted(self._visit) for n in range(_VISITORS)}
        self._history = _UserHistory(self.counts)
        self._logins = logins
        self._numbers = count()
        self._deputy = 0
        self._failed_logins = 0
        self._open_for_changes = self.rng.choice((5, 10, 30))

    def check(self, node: Node) -> None:
        self._history.check_values(b"".join(value_at(node, key.encode()) for key in _GUARDED_KEYS))

    @property
    def memory_in_keys(self) -> int:
        """The memory allowance for users, failed logins and rejections, as a number of keys."""
        return 200 + 4 * self._failed_logins

    def _administer(self, _address: str) -> Script:
        """Changes users, and at some point sets the first password.

        An unanswered change could take effect at any later time. To prevent that, a *deputy* user
        makes the changes, and each connection first deletes the previous connection's deputy.
        """
        history, deputy = self._history, f"deputy-{self._deputy + 1}"
        replies = yield [
            f"AUTH default {_ADMIN_PASSWORD}",
            f"ACL DELUSER deputy-{self._deputy}",
            f"ACL SETUSER {deputy} on nopass +acl",
            f"AUTH {deputy} any",
        ]
        if _code(replies) != "OK":
            self._failed_logins += 1
            return
        self._deputy += 1
        self._logins.avoid_earlier_levels()
        while self.rng.random() > _RECONNECTS:
            name, line, version = self._draw_change()
            history.begin_change(name, version)
            if _code((yield [line])) != "OK":
                return
            history.acknowledge_change(name, self.now)
            yield _CHANGE_PAUSE_US

    def _draw_change(self) -> tuple[str, str, _UserVersion]:
        rng, now, counts = self.rng, self.now, self.counts
        if counts["changes"] >= self._open_for_changes and not counts["first passwords"]:
            line = f"ACL SETUSER default >{_ADMIN_PASSWORD}"
            return "default", line, _UserVersion((_ADMIN_PASSWORD,), _ALL_RIGHTS, now)
        name = rng.choice(_NAMES)
        if rng.random() < _DELETIONS:
            return name, f"ACL DELUSER {name}", _UserVersion(sent_at=now)
        password = rng.choice([f"word-{now}", *self._history.recent_passwords(name)[-2:]])
        rights = rng.sample(sorted(_ALL_RIGHTS), rng.randint(0, len(_ALL_RIGHTS)))
        switch = rng.choice(("on", "on", "on", "on", "off"))
        line = " ".join([f"ACL SETUSER {name} reset {switch} >{password} +@all", *rights])
        return name, line, _UserVersion((password,) * (switch == "on"), frozenset(rights), now)

    def _visit(self, address: str) -> Script:
        """Logs in with a current or former password, or not at all, then reads and writes."""
        rng, history, begun = self.rng, self._history, self.now
        name = rng.choice((*_NAMES, *_NAMES, "default"))
        passwords = (
            ["", "any", _ADMIN_PASSWORD] if name == "default" else history.recent_passwords(name)
        )
        visit = UserConnection(
            name, rng.choice(passwords or ["any"]), begun, self._logins.knows_users(address)
        )
        if visit.password and (code := _code((yield [f"AUTH {name} {visit.password}"]))) != "OK":
            self._failed_logins += 1
            history.check_reply(visit, frozenset(), code, begun=begun, now=self.now)
            return
        while rng.random() > _RECONNECTS:
            calls = [self._draw_call() for _ in range(rng.choice((1, 1, 3)))]
            begun = self.now
            replies = iter((yield [line for call in calls for line in call.lines]))
            for call in calls:
                own = list(islice(replies, len(call.lines)))
                code = _code(own)
                history.check_reply(visit, call.needed, code, begun=begun, now=self.now)
                is_split = call.lines[0] == "MULTI" and own[0] != b"OK"
                if call.element and not is_split:
                    history.note_append(call.element, code)
            yield _CALL_PAUSE_US

    def _draw_call(self) -> _GuardedCall:
        read, written = self.rng.choices(_GUARDED_KEYS, k=2)
        reads, writes = frozenset({f"%R~{read}"}), frozenset({f"%W~{written}"})
        element = f"element-{next(self._numbers)}"
        get, append = f"GETRANGE {read} 0 0", f"APPEND {written} {element}\n"
        return self.rng.choice(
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
