"""Collects a client's pending socket operations: connect, send and close.

A client core does no I/O itself. Its driver fetches these operations with `take_ready`, and
performs them (see `interface`).
"""

from quorate.client.core.engine.interface import Arguments, CallOutcome, ClerkReady, Connect


class DriverOrders:
    """Numbers the connections of one core, and holds the orders that the driver has not taken yet.

    A driver disconnects before it connects and sends. So closing a connection also cancels the
    pending orders for that connection, and the driver never hears of a connection that was opened
    and closed between two calls of `take`. Connection numbers grow, and are never reused.

    The fields correspond to those of `ClerkReady`.
    """

    def __init__(self) -> None:
        self._last_number = 0
        self._disconnect: list[int] = []
        self._connect: dict[int, Connect] = {}
        self._requests: dict[int, list[Arguments]] = {}
        self._final_requests: dict[int, list[Arguments]] = {}

    def connect(self, server: str) -> int:
        """Orders a new connection, and returns its number."""
        self._last_number += 1
        self._connect[self._last_number] = Connect(self._last_number, server)
        return self._last_number

    def send(self, number: int, request: Arguments) -> None:
        if number in self._requests:
            self._requests[number].append(request)
        else:
            self._requests[number] = [request]

    def send_all(self, number: int, requests: list[Arguments]) -> None:
        self._requests.setdefault(number, []).extend(requests)

    def send_before_closing(self, number: int, requests: list[Arguments]) -> None:
        """Orders requests that `close` does not cancel. Nobody reads their replies."""
        self._final_requests[number] = requests

    def close(self, number: int) -> None:
        self._requests.pop(number, None)
        if self._connect.pop(number, None) is None:
            self._disconnect.append(number)

    def take(self, outcomes: list[CallOutcome]) -> ClerkReady:
        """Removes all orders, and returns them together with the outcomes of the core's calls."""
        connect: list[Connect] = []
        if self._connect:
            connect.extend(self._connect.values())
            self._connect.clear()
        ready = ClerkReady(
            self._disconnect, connect, self._requests, outcomes, self._final_requests
        )
        self._disconnect, self._requests, self._final_requests = [], {}, {}
        return ready
