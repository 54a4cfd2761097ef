"""The possible states of each user over time, and the replies that these states allow.

The check knows only the administrator's commands and their replies, and shares no code with the
product. Nothing may be executed that was forbidden throughout its call, nor refused that was
allowed throughout.
"""

from collections import Counter, defaultdict
from dataclasses import dataclass

from quorate.testing.simulator.checks.numbered_write import NEVER
from quorate.testing.simulator.errors import HistoryError

GUARDED_KEYS = ("left", "right")
ADMIN_PASSWORD = "secret"  # noqa: S105 - of simulated clusters

Rights = frozenset[str]
"""Rules such as `%R~left`."""
ALL_RIGHTS = frozenset(f"%{right}~{key}" for right in "RW" for key in GUARDED_KEYS)


@dataclass
class UserVersion:
    """One state of a user.

    Attributes:
        passwords: the valid passwords; None if any is valid.
        rights: None if there is no such user.
        sent_at: the earliest time at which it can have been in force.
        acknowledged_at: it had come into force by then; None if that is not known.
        replaced_at: the latest time at which it can have been in force; None if it may still be.
    """

    passwords: tuple[str, ...] | None = ()
    rights: Rights | None = None
    sent_at: int = 0
    acknowledged_at: int | None = None
    replaced_at: int | None = None

    def accepts(self, password: str) -> bool:
        return self.passwords is None or password in self.passwords


@dataclass
class UserConnection:
    """One connection of a user.

    Attributes:
        name: the name of the user.
        password: empty if the client does not log in.
        begun: when it connected.
        knows_users: whether its node knew by then that the cluster has the level of users. Another
            node may refuse a login that is right.
        served_at: when a command on the data had been executed; None before.
    """

    name: str
    password: str
    begun: int
    knows_users: bool
    served_at: int | None = None


class UserHistory:
    """Judges each reply when it arrives; its checks raise `HistoryError`.

    Attributes:
        counts: the numbers of changes and of judged replies, by name.
    """

    def __init__(self) -> None:
        self.counts: Counter[str] = Counter()
        self._versions = defaultdict[str, list[UserVersion]](lambda: [UserVersion()])
        self._versions["default"] = [UserVersion(None, ALL_RIGHTS)]
        self._is_executed: dict[str, bool] = {}  # by element

    def begin_change(self, name: str, version: UserVersion) -> None:
        """Adds a change. No earlier, different one may still be on its way."""
        self._versions[name].append(version)

    def acknowledge_change(self, name: str, now: int) -> None:
        """Notes that the last change of a user was executed."""
        *earlier, last = self._versions[name]
        last.acknowledged_at = now
        for version in earlier:
            version.replaced_at = version.replaced_at or now
        self.counts["first passwords" if name == "default" else "changes"] += 1

    def recent_passwords(self, name: str) -> list[str]:
        return [word for each in self._versions[name][-3:] for word in each.passwords or ()]

    def _since(self, visit: UserConnection, time: int) -> list[UserVersion]:
        """Returns the versions that may have been in force at some time from this one on."""
        return [each for each in self._versions[visit.name] if (each.replaced_at or NEVER) > time]

    def check_reply(
        self, visit: UserConnection, needed: Rights, code: str, *, begun: int, now: int
    ) -> None:
        """Judges the reply to a call that needs these rights; `code` is `OK` or an error code."""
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
        self.counts[code] += 1
        if not is_right:
            what = "forbidden" if code == "OK" else "allowed"
            raise HistoryError(
                f"{sorted(needed) or 'the login'} was {what} from {begun} to {now}, and was "
                f"answered {code}: {visit}"
            )

    def _may_be_logged_in(self, visit: UserConnection, begun: int) -> bool:
        if visit.name == "default":  # its first password holds for open connections too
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
        """Checks that the final values have the executed elements, and no refused one."""
        found = Counter(values.decode().split())
        for element, is_executed in self._is_executed.items():
            if found[element] != is_executed:
                told = "executed" if is_executed else "refused"
                raise HistoryError(f"{element} was {told}, and is there {found[element]} times")
