"""Delays logins after failed attempts, as a node does. Nodes see only the proxy's address."""

from quorate.node.definitions.node_command import Credentials
from quorate.node.features.logins.failures import FIRST_PAUSE_US, FailedLogins, client_origin


class LoginAttempts:
    """The failed logins of all clients, and those that a node is checking."""

    def __init__(self) -> None:
        self.failed = FailedLogins()
        self._checking: dict[str, list[Credentials]] = {}  # by client origin

    def pause_us(self, address: str, guess: Credentials, *, arrived_at: int, now: int) -> int:
        """Returns how long to wait before asking again; 0 if the login may be checked now."""
        others = self._checking.get(client_origin(address), [])
        pause_us = self.failed.earliest(address, guess, arrived_at) - now
        if pause_us <= 0 and (
            guess in others or self.failed.may_check_beside(address, [*dict.fromkeys(others)], now)
        ):
            return 0
        return max(pause_us, FIRST_PAUSE_US)

    def begin(self, address: str, guess: Credentials) -> None:
        self._checking.setdefault(client_origin(address), []).append(guess)

    def end(self, address: str, guess: Credentials) -> None:
        guesses = self._checking[origin := client_origin(address)]
        guesses.remove(guess)
        if not guesses:
            del self._checking[origin]
