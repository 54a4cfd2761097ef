"""Finds the leader, gives it orders, and waits until they have taken effect.

The leader answers an order as soon as the order is in its log, and the order may be lost if that
leader fails. So an order is repeated until the leader's status shows the result. Each copy has the
stamp of the status that it was decided on, so one that arrives late does nothing
(`node.cluster.orders`).
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import NamedTuple

from quorate.admin.access_advice import with_advice
from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.admin.one_cluster import common_cluster, only_cluster
from quorate.admin.survey import ask_each, check_admitted, statuses_in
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
from quorate.node.cluster.orders import TEMPORARY_CODES, order_conditions
from quorate.protocol.replies import ErrorReply
from quorate.protocol.status import MemberStatus, NodeStatus
from quorate.wire.cluster_identity import ClusterIdentity
from quorate.wire.resp_client import ReceivedReply

_ANSWER_TIMEOUT_S = 2.0
_PAUSE_S = 0.1
_SILENCE_S = 2.0
"""A command that takes longer tells the user what it is waiting for."""
_STAMP_UNKNOWN = "wrong number of arguments for 'quorate.level'"
"""A node of an earlier release does not pass this order on if it has a stamp."""


class _Route(NamedTuple):
    """How to reach the leader.

    Attributes:
        server: the client address to connect to. It may differ from the one that the node
            announces, for example behind a tunnel.
        member: the leader's id if this server has to forward the command; else None.
    """

    server: str
    member: int | None = None


class LeaderClient:
    """Sends commands to the current leader.

    Args:
        servers: client addresses of some of the cluster's nodes.
        timeout_s: the time limit for all calls together, in seconds.
        access: TLS and the login.
    """

    def __init__(
        self, servers: Sequence[str], *, timeout_s: float, access: Access = ANONYMOUS
    ) -> None:
        self._access = access
        self._may_have_ordered = False
        self._is_unanswered = False  # a copy of the present order
        self._given = tuple(servers)
        self._servers = list(servers)  # the given ones come first
        self._cluster: ClusterIdentity | None = None
        self._leader: _Route | None = None
        self._unreachable_leader = ""
        self._timeout_s = timeout_s
        self._deadline = asyncio.get_running_loop().time() + timeout_s

    @property
    def given(self) -> tuple[str, ...]:
        """The servers that the user has named."""
        return self._given

    async def status(self, *, complaint: str = "") -> NodeStatus:
        """Waits until there is a leader, and returns its status.

        Args:
            complaint: the error message for a timeout after an order was given, when its outcome
                is unknown. By default the message says that there is no leader.

        Raises:
            CommandFailure: there is no leader in time, or the servers belong to several clusters.
        """
        while True:
            statuses = await self._statuses()
            self._learn_servers(statuses)  # this leader may fail before the next call
            leader = leader_among(statuses)
            if leader is not None:
                return leader
            if complaint:
                await self.pause(complaint, ExitStatus.OUTCOME_UNKNOWN)
            else:
                missing = f"no leader found at {', '.join(self._servers)}"
                await self.pause(
                    self._unreachable_leader or f"{missing}: run `quorate explain` to find out why"
                )

    async def read_status_of(self, server: str) -> NodeStatus:
        """Returns the status of one server.

        Raises:
            NoAnswerError: it does not answer soon.
        """
        return await read_status(server, timeout_s=self._answer_timeout_s, access=self._access)

    async def status_of(self, server: str) -> NodeStatus | None:
        """Returns the status of one server; None if it does not answer soon."""
        return await ask_status(server, timeout_s=self._answer_timeout_s, access=self._access)

    async def ask_node(self, server: str, *arguments: bytes) -> ReceivedReply:
        """Sends a command to one server; returns None if it does not answer soon."""
        try:
            return await ask(
                server, *arguments, timeout_s=self._answer_timeout_s, access=self._access
            )
        except AccessRefusedError as error:
            raise CommandFailure(with_advice(error)) from error
        except NoAnswerError:
            return None

    async def _statuses(self) -> list[NodeStatus]:
        """Asks the last known leader; if it no longer leads, asks all known servers.

        While the leader answers, no time is lost on servers that hang.
        """
        if self._leader is not None:
            leader_alone = only_cluster(self._cluster, [await self._status_over(self._leader)])
            if leader_among(leader_alone) is not None:
                return leader_alone
            self._leader = None
        servers = tuple(self._servers)
        asked = await ask_each(servers, timeout_s=self._answer_timeout_s, access=self._access)
        if self._cluster is None:  # later, a node that has let this client in may be restarting
            check_admitted(asked)
        answers = statuses_in(asked)
        self._stay_with_cluster(answers[: len(self._given)])
        routes = [_Route(server) for server in servers]
        if leader_among(only_cluster(self._cluster, answers)) is None:
            # Its followers may reach a leader that this machine cannot reach.
            through_followers = [
                _Route(server, status.leader)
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
        """Learns the cluster from the given servers. An order is never repeated in another."""
        known, found = self._cluster, common_cluster(given)
        if known is not None and found is not None and not known.matches(found):
            raise CommandFailure(
                f"this command began in cluster {known}, and now cluster {found} answers: give "
                "--servers of one cluster only",
                ExitStatus.OUTCOME_UNKNOWN if self._may_have_ordered else ExitStatus.FAILED,
            )
        if known is None or not known.identity:
            self._cluster = found or known

    async def _status_over(self, route: _Route) -> NodeStatus | None:
        return await ask_status(
            route.server, timeout_s=self._answer_timeout_s, access=self._access, member=route.member
        )

    async def order(
        self,
        arguments: Sequence[str | int],
        is_done: Callable[[NodeStatus], bool],
        watch: Callable[[NodeStatus], None] = lambda _status: None,
        *,
        command: bytes = b"QUORATE.MEMBER",
        member: MemberStatus | None = None,
        check_with: str = "quorate member list",
    ) -> NodeStatus:
        """Repeats an order until it has taken effect.

        Args:
            arguments: the arguments of the command.
            is_done: tells from the leader's status whether the order has taken effect.
            watch: called with each status of the leader until then.
            command: the name of the command.
            member: the member that the order is about. It is not given for a later member with
                that number.
            check_with: what shows the effect, in case the order is not confirmed.

        Returns:
            The first status that shows the effect.

        Raises:
            CommandFailure: the leader refuses the order, or it takes too long.
        """
        is_accepted = self._is_unanswered = False
        complaint = (
            f"the change `{' '.join(map(str, arguments))}` was not confirmed within "
            f"{self._timeout_s:g} s, but may still take effect: check with `{check_with}`"
        )
        while True:
            may_act = is_accepted or self._is_unanswered
            status = await self.status(complaint=complaint if may_act else "")
            watch(status)
            if is_done(status):
                return status
            present = None if member is None else member_of(status, member.id)
            if member is not None and present is not None and present.data_id != member.data_id:
                if not member.data_id and not may_act:
                    member = present  # a first member has reported its data id
                elif status.configuration_is_committed:
                    raise CommandFailure(
                        f"member {member.id} has another data directory than when this command "
                        "began, and is left as it is: check with `quorate member list`",
                        ExitStatus.OUTCOME_UNKNOWN,
                    )
            # If no change is in progress, an order that was accepted was lost with its leader.
            elif not is_accepted or status.configuration_is_committed:
                conditions = order_conditions(status, member)
                is_accepted = await self._send(command, arguments, conditions) or is_accepted
            await self.pause(complaint, ExitStatus.OUTCOME_UNKNOWN)

    async def pause(self, complaint: str, status: ExitStatus = ExitStatus.FAILED) -> None:
        """Waits a moment before the next attempt.

        Raises:
            CommandFailure: the time is up; it has this complaint and exit status.
        """
        await asyncio.sleep(min(_PAUSE_S, self._remaining_s))
        if self._remaining_s == 0:
            raise CommandFailure(complaint, status)

    async def _send(
        self, name: bytes, arguments: Sequence[str | int], conditions: Sequence[str]
    ) -> bool:
        """Sends an order to the leader; returns whether the leader has accepted it."""
        assert self._leader is not None, "its status was asked for before"
        server, member = self._leader
        encoded = [str(word).encode() for word in (*arguments, *conditions)]
        command = command_to_member(member, name, *encoded)
        try:
            reply = await ask(
                server, *command, timeout_s=self._answer_timeout_s, access=self._access
            )
        except AccessRefusedError as error:
            if self._may_have_ordered:
                raise CommandFailure(
                    f"{error}; an earlier attempt may take effect: see `quorate member list`",
                    ExitStatus.OUTCOME_UNKNOWN,
                ) from error
            raise CommandFailure(with_advice(error), ExitStatus.NOT_EXECUTED) from error
        except NoAnswerError:
            self._may_have_ordered = self._is_unanswered = True
            return False
        if not isinstance(reply, ErrorReply):
            self._may_have_ordered = True
            return True
        if conditions and reply.text.startswith(_STAMP_UNKNOWN):
            return await self._send(name, arguments, ())
        if reply.code in TEMPORARY_CODES:
            return False
        if self._is_unanswered:
            raise CommandFailure(
                f"{reply.text}; an earlier attempt got no answer, and may take effect: see "
                "`quorate member list`",
                ExitStatus.OUTCOME_UNKNOWN,
            )
        raise CommandFailure(reply.text, ExitStatus.NOT_EXECUTED)

    def _learn_servers(self, statuses: Sequence[NodeStatus]) -> None:
        for status in statuses:
            for member in status.members:
                if member.client_address and member.client_address not in self._servers:
                    self._servers.append(member.client_address)

    @property
    def has_waited(self) -> bool:
        """Whether it is time to tell the user what the command is waiting for."""
        return self._timeout_s - self._remaining_s >= _SILENCE_S

    @property
    def _remaining_s(self) -> float:
        return max(0.0, self._deadline - asyncio.get_running_loop().time())

    @property
    def _answer_timeout_s(self) -> float:
        """The timeout for one answer; it leaves time for another attempt."""
        return min(_ANSWER_TIMEOUT_S, self._remaining_s / 2)


def _unreachable_leader(route: _Route) -> str:
    return (
        f"node {route.member} leads, according to the node at {route.server}, but cannot be "
        "reached from this machine or through that node: run the command on a machine that "
        "reaches the leader"
    )


def member_of(status: NodeStatus, node: int) -> MemberStatus | None:
    """Returns the member with this id, or None."""
    return next((member for member in status.members if member.id == node), None)
