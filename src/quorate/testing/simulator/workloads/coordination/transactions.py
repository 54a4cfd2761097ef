"""The parts of `Clerk.transaction` that the simulated programs need, on the production core."""

from quorate.client.core.clerk.operations import Operation
from quorate.client.core.clerk.replies import integer
from quorate.client.core.clerk.transactions import TransactionRun, read_types
from quorate.testing.simulator.workloads.coordination.surroundings import Program, call


def push_number(transaction: TransactionRun, key: bytes, number: int) -> None:
    transaction.change(Operation((b"RPUSH", key, b"%d" % number), True, integer, (key,), b"list"))


def check_requirements(transaction: TransactionRun) -> Program[None]:
    for requirement in transaction.requirements:
        transaction.watch((yield read_types(transaction.keys_to_watch(requirement))))
        if (error := (yield requirement)) is not None:
            raise error


def commit(transaction: TransactionRun) -> Program[bool]:
    """Returns whether there was no conflict."""
    operation = transaction.commit()
    return operation is None or (yield from call(operation))
