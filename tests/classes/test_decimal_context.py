"""A unit test ignores its thread's decimal context, as a node does."""

import asyncio
import decimal
from decimal import Decimal

import pytest

from quorate import AsyncEmbeddedNode, Replicated, command, query
from quorate.runtime.net.local_ports import free_ports
from quorate.testing import Simulation

HALF_EVEN, HALF_UP = Decimal("0.12"), Decimal("0.13")


def rounded():
    return Decimal("0.125").quantize(Decimal("0.01"))


class Till(Replicated):
    total: Decimal = Decimal(0)

    @command
    def charge(self) -> None:
        self.total = rounded()

    @command
    def charge_later(self) -> None:
        self.context.schedule(1, Till.charge)

    @command
    def charge_half_up(self) -> None:
        with decimal.localcontext(rounding=decimal.ROUND_HALF_UP):
            self.charge()

    @query
    def quote(self) -> Decimal:
        return rounded()

    def upgrade(self, _version: int) -> None:
        self.total = rounded()


@pytest.fixture
def half_up():
    with decimal.localcontext(rounding=decimal.ROUND_HALF_UP):
        yield


@pytest.mark.usefixtures("half_up")
@pytest.mark.parametrize(
    "run", [Till.charge, Till.quote, lambda t: t.upgrade(2), lambda t: t.context.advance(1)]
)
def test_a_unit_test_rounds_as_a_node_does_and_says_so(run):
    till = Till()
    till.charge_later()  # no warning, because it does not compute
    with pytest.warns(RuntimeWarning, match="decimal context"):
        assert (run(till) or till.total) == HALF_EVEN
    assert rounded() == HALF_UP


def test_a_context_inside_a_command_applies_without_a_warning():
    till = Till()
    till.charge_half_up()
    assert till.total == HALF_UP


@pytest.mark.long
@pytest.mark.usefixtures("half_up")
def test_a_node_on_the_applications_loop_rounds_alike_and_says_so(tmp_path, caplog):
    async def quote():
        members = {1: f"127.0.0.1:{free_ports(1)[0]}"}
        async with AsyncEmbeddedNode(Till, node=1, members=members, directory=tmp_path) as node:
            return await node.call(Till.quote)

    assert asyncio.run(quote()) == HALF_EVEN
    assert "decimal context" in caplog.text


@pytest.mark.long
@pytest.mark.usefixtures("half_up")
def test_a_simulation_rounds_as_a_node_does():
    async def client(node):
        await node.call(Till.charge)

    Simulation().run(
        Till, clients=[client], invariant=lambda till: till.total != HALF_UP, seeds=1, seconds=1
    )
