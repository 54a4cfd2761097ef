"""Finds the leader of a cluster over the network, and sends requests to it."""

import asyncio
from collections.abc import Sequence
from typing import NamedTuple

from quorate.admin.access_advice import with_advice
from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.admin.requests import AdminRequest, Receipt, may_take_effect
from quorate.admin.survey import ask_each, check_admitted, common_cluster, only_cluster, statuses_in
from quorate.client.connection.access import ANONYMOUS, Access
from quorate.client.connection.ask import (
    AccessRefusedError,
    NoAnswerError,
    ask,
    ask_status,
    command_to_member,
    leader_among,
    read_status,
)
from quorate.cluster.admin_requests import TEMPORARY_CODES, request_conditions
from quorate.protocol.replies import ErrorReply
from quorate.protocol.status import NodeStatus
from quorate.wire.cluster_identity import ClusterIdentity
from quorate.wire.resp_client import ReceivedReply

_ANSWER_TIMEOUT_S = 2.0
_PAUSE_S = 0.1
_SILENCE_S = 2.0
"""A command that runs longer than this reports what it is waiting for."""


class _LeaderRoute(NamedTuple):
    server: str
    """The client address to connect to. It may differ from the one that the node announces, for
    example behind a tunnel."""
    member: int | None = None
    """The leader's id if the node at that address has to relay the command; else None."""


class LeaderClient:
    """Sends commands to the current leader. This is the CLI's `AdminChannel`.

    `servers` lists some of the cluster's nodes. `timeout_s` limits the total time of all calls.
    """

    def __init__(
        self, servers: Sequence[str], *, timeout_s: float, access: Access = ANONYMOUS
    ) -> None:
        self._access = access
        self._may_have_changed = False
        self._given = tuple(servers)
        self._servers = list(servers)  # the given ones come first
        self._cluster: ClusterIdentity | None = None
        self._leader: _LeaderRoute | None = None
        self._unreachable_leader = ""
        self._timeout_s = timeout_s
        self._deadline = asyncio.get_running_loop().time() + timeout_s

    @property
    def given(self) -> tuple[str, ...]:
        """The addresses that the user has given."""
        return self._given

    async def status(self, *, timeout_message: str = "") -> NodeStatus:
        """Waits until there is a leader, and returns its status.

        Args:
            timeout_message: the error message for a timeout after a request was given, when its
                outcome is unknown. By default the message says that there is no leader.

        Raises:
            CommandFailure: there is no leader in time, or the nodes belong to several clusters.
        """
        while (leader := await self._find_leader()) is None:
            if timeout_message:
                await self.pause(timeout_message, ExitStatus.OUTCOME_UNKNOWN)
            else:
                missing = f"no leader found at {', '.join(self._servers)}"
                await self.pause(
                    self._unreachable_leader or f"{missing}: run `quorate explain` to find out why"
                )
        return leader

    async def status_after_pause(
        self, timeout_message: str, status: ExitStatus = ExitStatus.FAILED
    ) -> NodeStatus:
        """Pauses briefly and returns the leader's status, for callers that poll for a change.

        Just before the deadline, the leader has almost no time to answer, so its silence does not
        mean that it is gone. A timeout then uses the caller's message and exit status.
        """
        await self.pause(timeout_message, status)
        if self._remaining_s >= _ANSWER_TIMEOUT_S:
            return await self.status()
        while (leader := await self._find_leader()) is None:
            await self.pause(timeout_message, status)
        return leader

    async def read_status_of(self, server: str) -> NodeStatus:
        """Returns the status of one node.

        Raises:
            NoAnswerError: it does not answer soon.
        """
        return await read_status(server, timeout_s=self._answer_timeout_s, access=self._access)

    async def status_of(self, server: str) -> NodeStatus | None:
        """Returns the status of one node; None if it does not answer soon."""
        return await ask_status(server, timeout_s=self._answer_timeout_s, access=self._access)

    async def ask_node(self, server: str, *arguments: bytes) -> ReceivedReply:
        """Sends a command to one node; returns None if it does not answer soon."""
        try:
            return await ask(
                server, *arguments, timeout_s=self._answer_timeout_s, access=self._access
            )
        except AccessRefusedError as error:
            raise CommandFailure(with_advice(error)) from error
        except NoAnswerError:
            return None

    async def _find_leader(self) -> NodeStatus | None:
        statuses = await self._statuses()
        self._learn_servers(statuses)  # this leader may fail before the next call
        return leader_among(statuses)

    async def _statuses(self) -> list[NodeStatus]:
        """Asks the last known leader; if it no longer leads, asks all known nodes.

        While the leader answers, no time is lost on nodes that hang.
        """
        if self._leader is not None:
            leader_alone = only_cluster(self._cluster, [await self._status_over(self._leader)])
            if leader_among(leader_alone) is not None:
                return leader_alone
            self._leader = None
        servers = tuple(self._servers)
        asked = await ask_each(servers, timeout_s=self._answer_timeout_s, access=self._access)
        # Only at first contact: later, a node that accepted this client may be restarting.
        if self._cluster is None:
            check_admitted(asked)
        answers = statuses_in(asked)
        self._stay_with_cluster(answers[: len(self._given)])
        routes = [_LeaderRoute(server) for server in servers]
        if leader_among(only_cluster(self._cluster, answers)) is None:
            # Followers may be able to reach a leader that this machine cannot.
            through_followers = [
                _LeaderRoute(server, status.leader)
                for server, status in zip(servers, answers, strict=True)
                if status is not None and status.leader not in {None, status.id}
            ]
            self._unreachable_leader = "".join(map(_unreachable_leader, through_followers[:1]))
            routes += through_followers
            answers += await asyncio.gather(*map(self._status_over, through_followers))
        statuses = only_cluster(self._cluster, answers)
        leader = leader_among(statuses)
        if leader is not None:
            self._leader = routes[answers.index(leader)]
        return statuses

    def _stay_with_cluster(self, given: Sequence[NodeStatus | None]) -> None:
        """Pins this client to the given nodes' cluster, so no request goes to another one."""
        known, found = self._cluster, common_cluster(given)
        if known is not None and found is not None and not known.matches(found):
            raise CommandFailure(
                f"this command began in cluster {known}, and now cluster {found} answers: give "
                "--servers of one cluster only",
                ExitStatus.OUTCOME_UNKNOWN if self._may_have_changed else ExitStatus.FAILED,
            )
        if known is None or not known.identity:
            self._cluster = found or known

    async def _status_over(self, route: _LeaderRoute) -> NodeStatus | None:
        return await ask_status(
            route.server, timeout_s=self._answer_timeout_s, access=self._access, member=route.member
        )

    async def pause(self, timeout_message: str, status: ExitStatus = ExitStatus.FAILED) -> None:
        """Waits briefly before the next attempt.

        Raises:
            CommandFailure: the time is up. The failure has this message and exit status.
        """
        await asyncio.sleep(min(_PAUSE_S, self._remaining_s))
        if self._remaining_s == 0:
            raise CommandFailure(timeout_message, status)

    def _learn_servers(self, statuses: Sequence[NodeStatus]) -> None:
        for status in statuses:
            for member in status.members:
                if member.client_address and member.client_address not in self._servers:
                    self._servers.append(member.client_address)

    @property
    def has_waited(self) -> bool:
        """Whether the command has taken long enough to report what it is waiting for."""
        return self._timeout_s - self._remaining_s >= _SILENCE_S

    @property
    def _remaining_s(self) -> float:
        return max(0.0, self._deadline - asyncio.get_running_loop().time())

    @property
    def _answer_timeout_s(self) -> float:
        """The timeout for one answer; it leaves time for another attempt."""
        return min(_ANSWER_TIMEOUT_S, self._remaining_s / 2)

    # ------------------------------------------------------------------ as an `AdminChannel`

    async def observe(self, request: AdminRequest, earlier: set[Receipt]) -> NodeStatus:
        """Waits until there is a leader, and returns its status."""
        timeout_message = self._unconfirmed(request) if may_take_effect(earlier) else ""
        return await self.status(timeout_message=timeout_message)

    async def pause_request(self, request: AdminRequest) -> None:
        """Waits briefly before the next attempt, or raises `CommandFailure` if the time is up."""
        await self.pause(self._unconfirmed(request), ExitStatus.OUTCOME_UNKNOWN)

    async def send(self, request: AdminRequest, earlier: set[Receipt], seen: NodeStatus) -> Receipt:
        """Sends a request to the leader. Raises `CommandFailure` on a permanent rejection."""
        assert self._leader is not None, "its status was asked for before"
        server, member = self._leader
        conditions = request_conditions(seen, request.member)
        encoded = [
            str(each).encode() for each in (request.command, *request.arguments, *conditions)
        ]
        command = command_to_member(member, *encoded)
        try:
            reply = await ask(
                server, *command, timeout_s=self._answer_timeout_s, access=self._access
            )
        except AccessRefusedError as error:
            if self._may_have_changed:
                raise CommandFailure(
                    f"{error}; an earlier attempt may take effect: see `quorate member list`",
                    ExitStatus.OUTCOME_UNKNOWN,
                ) from error
            raise CommandFailure(with_advice(error), ExitStatus.NOT_EXECUTED) from error
        except NoAnswerError:
            self._may_have_changed = True
            return Receipt.UNANSWERED
        if not isinstance(reply, ErrorReply):
            self._may_have_changed = True
            return Receipt.ACCEPTED
        if reply.code in TEMPORARY_CODES:
            return Receipt.DECLINED
        if Receipt.UNANSWERED in earlier:
            raise CommandFailure(
                f"{reply.text}; an earlier attempt got no answer, and may take effect: see "
                "`quorate member list`",
                ExitStatus.OUTCOME_UNKNOWN,
            )
        raise CommandFailure(reply.text, ExitStatus.NOT_EXECUTED)

    def _unconfirmed(self, request: AdminRequest) -> str:
        return (
            f"the change `{' '.join(map(str, request.arguments))}` was not confirmed within "
            f"{self._timeout_s:g} s, but may still take effect: check with `{request.check_with}`"
        )


def _unreachable_leader(route: _LeaderRoute) -> str:
    return (
        f"node {route.member} leads, according to the node at {route.server}, but cannot be "
        "reached from this machine or through that node: run the command on a machine that "
        "reaches the leader"
    )
