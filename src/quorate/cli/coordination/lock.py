"""`quorate lock`: holds a lock while a command runs.

This process renews the lease and forwards signals. The command runs as the child of a *guard*, a
second process that stops the command before the lease expires. `guard.py` explains why.
"""

import asyncio
import contextlib
import errno
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path

import click

from quorate.admin.access_advice import with_advice
from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.admin.survey import check_one_cluster
from quorate.cli.common.clerks import warnings_on_stderr
from quorate.cli.common.cluster_options import cluster_options
from quorate.cli.common.parameters import Seconds, WholeNumber
from quorate.cli.coordination import guard
from quorate.cli.coordination.guard import (
    KILL_INTERVAL_S,
    MESSAGE,
    GuardRequest,
    ReceivedSignal,
    Report,
    SignalQueue,
    adopt_orphans,
    initial_environment,
    signal_descendants,
    uptime_s,
)
from quorate.cli.environment import TOKEN_VARIABLE
from quorate.client.clerk.asynchronous import AsyncClerk
from quorate.client.clerk.locks.held import AsyncHeldLock
from quorate.client.connection.access import Access
from quorate.client.core.coordination.contender import (
    MAX_LIMIT,
    MAX_NAME_BYTES,
    MAX_TTL_S,
    MIN_TTL_S,
)
from quorate.client.core.errors import ClerkError, LockLostError, LockTimeoutError

_PASSED_SIGNALS = (
    signal.SIGHUP,
    signal.SIGINT,
    signal.SIGQUIT,
    signal.SIGTERM,
    signal.SIGUSR1,
    signal.SIGUSR2,
)
_TERMINAL_KEYS = (signal.SIGINT, signal.SIGQUIT)
_HOW_TO_CALL = "give a lock, then --, then a command, as in `quorate lock report -- make all`"
_GRACE_SHARE = 0.2
"""The share of `--ttl` between SIGTERM and SIGKILL."""
_DEADLINE_INTERVAL_S = 0.1
"""How often the guard is told the end of the lease."""


class _LockCommand(click.Command):
    """Requires the wrapped command to be exactly what follows the first `--`.

    Otherwise one of its options could be mistaken for ours, or its first word for the lock name, as
    in `quorate lock $UNSET -- nice make`.
    """

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        command = tuple(args[args.index("--") + 1 :]) if "--" in args else ()
        if not command and not {*args} & {*ctx.help_option_names}:
            raise click.UsageError(_HOW_TO_CALL, ctx)
        rest = super().parse_args(ctx, args)
        if not command or ctx.params["command"] != command:
            raise click.UsageError(_HOW_TO_CALL, ctx)
        return rest


@click.command(cls=_LockCommand)
@cluster_options
@click.option(
    "--ttl",
    type=Seconds(MIN_TTL_S, MAX_TTL_S),
    default=30.0,
    show_default=True,
    help="The lease duration in seconds. If this machine dies, others wait this long for the lock. "
    "COMMAND survives a cluster outage of up to a third of this time.",
)
@click.option(
    "--timeout",
    type=Seconds(min=0),
    help="Seconds to wait for the lock; 0 does not wait. By default there is no limit.",
)
@click.option(
    "--limit",
    type=WholeNumber(1, MAX_LIMIT),
    default=1,
    show_default=True,
    help="How many processes may hold the lock at once. All of them must use the same limit.",
)
@click.argument("name")
@click.argument("command", nargs=-1, metavar="-- COMMAND [ARGUMENT]...")
def lock(
    servers: tuple[str, ...],
    access: Access,
    ttl: float,
    timeout: float | None,
    limit: int,
    name: str,
    command: tuple[str, ...],
) -> int:
    """Runs COMMAND while holding the lock NAME.

    COMMAND receives its fencing token in QUORATE_LOCK_TOKEN. If the lease cannot be renewed,
    COMMAND and all its children get SIGTERM, and then SIGKILL before the lease expires. Children
    that outlive COMMAND are terminated too.

    The exit status is that of COMMAND, or 123 if the lock was lost, 124 if others held it until
    --timeout, 125 if the cluster could not be used, 126 if COMMAND cannot be run, and 127 if it was
    not found.
    """
    if not 0 < len(os.fsencode(name)) <= MAX_NAME_BYTES:
        raise click.UsageError(f"NAME must have 1 to {MAX_NAME_BYTES} bytes")
    _check_program(command[0])
    try:
        servers = check_one_cluster(servers, access)
    except CommandFailure as error:
        raise CommandFailure(str(error), ExitStatus.LOCK_FAILED) from error

    # A signal that is ignored, as under `nohup`, stays ignored here and in the command.
    signals = SignalQueue(n for n in _PASSED_SIGNALS if signal.getsignal(n) != signal.SIG_IGN)

    async def run() -> int:
        async with AsyncClerk(
            servers, username=access.username, password=access.password, tls=access.tls
        ) as clerk:
            semaphore = clerk.semaphore(os.fsencode(name), limit, ttl=ttl, timeout=timeout)
            return await _LockedRun(name, command, ttl * _GRACE_SHARE, signals).under(
                semaphore.acquire
            )

    with contextlib.closing(signals), warnings_on_stderr():
        status = asyncio.run(run())
    if status == -signal.SIGINT:  # a shell stops its script only if the signal ends this process
        signal.signal(signal.SIGINT, signal.SIG_DFL)
        signal.raise_signal(signal.SIGINT)
    return status if status >= 0 else 128 - status


class _GuardKilledError(Exception):
    """The guard has died. The command and its children were killed for that reason."""


class _GuardedCommand:
    """Runs a command under a guard, which stops it before an adjustable deadline.

    Args:
        variables: additions to the command's environment.
        grace_s: the time between SIGTERM and SIGKILL.
        deadline: the initial deadline, on the `uptime_s` clock.
    """

    def __init__(
        self,
        words: Sequence[str],
        variables: Mapping[bytes, bytes],
        *,
        grace_s: float,
        deadline: float,
    ) -> None:
        adopt_orphans()  # in case the guard is killed
        guard_requests, self._requests = os.pipe()
        self._reports, guard_reports = os.pipe()
        os.set_blocking(self._requests, False)
        os.set_inheritable(guard_requests, True)
        os.set_inheritable(guard_reports, True)
        numbers = map(str, (guard_requests, guard_reports, grace_s, deadline))
        try:
            self._guard = subprocess.Popen(  # noqa: S603 - our own program
                [sys.executable, "-P", "-m", guard.__name__, *numbers, *words],
                env={**initial_environment(), **variables},
                close_fds=False,  # the command gets what the shell has opened, as with `3<file`
            )
        finally:
            os.close(guard_requests)
            os.close(guard_reports)

    def move_deadline(self, deadline: float) -> None:
        self._request(GuardRequest.DEADLINE, deadline)

    def send_signal(self, number: int) -> None:
        self._request(GuardRequest.SIGNAL, number)

    async def next_report(self) -> tuple[Report, int]:
        """Waits for the guard's next report. After any but `STARTED`, no process is left.

        Raises:
            _GuardKilledError: the guard has died without a report.
        """
        loop, readable = asyncio.get_running_loop(), asyncio.Event()
        loop.add_reader(self._reports, readable.set)
        try:
            await readable.wait()
        finally:
            loop.remove_reader(self._reports)
        if data := os.read(self._reports, MESSAGE.size):
            report, number = MESSAGE.unpack(data)
            return Report(report), int(number)
        self._guard.wait()
        await _kill_orphans()
        raise _GuardKilledError

    def close(self) -> None:
        """Tells the guard to stop the command if it is still running, and waits for the guard."""
        os.close(self._requests)
        os.close(self._reports)
        self._guard.wait()

    def _request(self, request: GuardRequest, number: float) -> None:
        # If the guard has exited, `next_report` says why. The pipe fills only while it is stopped.
        with contextlib.suppress(BrokenPipeError, BlockingIOError):
            os.write(self._requests, MESSAGE.pack(request, number))


async def _kill_orphans() -> None:
    with contextlib.suppress(ChildProcessError):  # no child is left
        while True:
            signal_descendants(signal.SIGKILL)
            while os.waitpid(-1, os.WNOHANG)[0]:  # noqa: ASYNC222 - it does not wait
                pass
            await asyncio.sleep(KILL_INTERVAL_S)


class _LockedRun:
    """Waits for the lock, runs the command, and releases the lock."""

    def __init__(
        self, name: str, words: Sequence[str], grace_s: float, signals: SignalQueue
    ) -> None:
        self._name = name
        self._words = words
        self._grace_s = grace_s
        self._signals = signals

    async def under(self, acquire: Callable[[], Awaitable[AsyncHeldLock]]) -> int:
        """Returns the command's exit status, or a signal as a negative number."""
        acquiring = asyncio.ensure_future(acquire())
        asyncio.get_running_loop().add_reader(self._signals, acquiring.cancel)
        try:
            held = await acquiring
        except asyncio.CancelledError:
            return -self._signals.take()[0].number
        except LockTimeoutError as error:
            raise CommandFailure(
                f"the lock {self._name!r} is taken, so the command was not run",
                ExitStatus.LOCK_TAKEN,
            ) from error
        except ClerkError as error:
            raise CommandFailure(
                f"the command was not run: {with_advice(error)}", ExitStatus.LOCK_FAILED
            ) from error
        finally:
            asyncio.get_running_loop().remove_reader(self._signals)
        try:
            report, number = await self._supervise(held)
        except _GuardKilledError as error:
            raise CommandFailure(
                "the process that guards the command was killed, so the command was killed too",
                ExitStatus.LOCK_FAILED,
            ) from error
        finally:
            was_held = await _release(held)
        if report is Report.NOT_STARTED:
            raise _cannot_run(self._words[0], number)
        if report is Report.TOO_LATE:
            raise self._lost("the command was ended. A longer --ttl tolerates longer outages")
        if not was_held:
            raise self._lost("another holder may have run before the command finished")
        return number

    async def _supervise(self, held: AsyncHeldLock) -> tuple[Report, int]:
        """Returns the guard's last report."""
        # After an outage, the lock may be granted on a lease that is about to be renewed or lost.
        while 0 < held.remaining < 2 * self._grace_s:  # noqa: ASYNC110 - no event to await
            await asyncio.sleep(_DEADLINE_INTERVAL_S)
        command = _GuardedCommand(
            self._words,
            {TOKEN_VARIABLE.encode(): b"%d" % held.token},
            grace_s=self._grace_s,
            deadline=_end_of_lease(held),
        )
        loop = asyncio.get_running_loop()
        moving = asyncio.create_task(_keep_moving_deadline(command, held))
        try:
            report, number = await command.next_report()
            if report is not Report.STARTED:
                return report, number
            for early in self._signals.take():  # the command missed any Ctrl-C before it started
                command.send_signal(early.number)
            loop.add_reader(self._signals, self._pass_signals, command, number)
            return await command.next_report()
        finally:
            loop.remove_reader(self._signals)
            moving.cancel()
            command.close()

    def _pass_signals(self, command: _GuardedCommand, pid: int) -> None:
        for received in self._signals.take():
            if not _has_also_reached(pid, received):
                command.send_signal(received.number)

    def _lost(self, consequence: str) -> CommandFailure:
        return CommandFailure(
            f"the lock {self._name!r} was lost, and {consequence}", ExitStatus.LOCK_LOST
        )


def _has_also_reached(pid: int, received: ReceivedSignal) -> bool:
    """Whether the terminal has sent the signal to that process too, as it does to a whole group.

    Many programs skip their cleanup at a second Ctrl-C.
    """
    if not received.is_from_kernel or received.number not in _TERMINAL_KEYS:
        return False
    try:
        return os.getpgid(pid) == os.getpgrp()
    except ProcessLookupError:
        return True


def _end_of_lease(held: AsyncHeldLock) -> float:
    # The clock is read first, so a pause between the two readings makes the result earlier.
    return uptime_s() + held.remaining


async def _keep_moving_deadline(command: _GuardedCommand, held: AsyncHeldLock) -> None:
    while True:
        await asyncio.sleep(_DEADLINE_INTERVAL_S)
        command.move_deadline(_end_of_lease(held))


async def _release(held: AsyncHeldLock) -> bool:
    """Returns whether the lock was still held."""
    try:
        await held.release()
    except LockLostError:
        return False
    return True


def _check_program(program: str) -> None:
    """Reports a mistyped command at once, and not after the wait for the lock."""
    if shutil.which(program) is None:
        exists = os.sep in program and Path(program).exists()
        raise _cannot_run(program, errno.EACCES if exists else errno.ENOENT)


def _cannot_run(program: str, error_number: int) -> CommandFailure:
    reason = os.strerror(error_number)
    if error_number == errno.ENOEXEC:
        reason += ". A script needs a first line such as `#!/bin/sh`"
    elif " " in program:
        reason += ". No shell is used: for a shell command line, write `sh -c 'LINE'`"
    status = ExitStatus.NOT_FOUND if error_number == errno.ENOENT else ExitStatus.NOT_EXECUTABLE
    return CommandFailure(f"cannot run {program!r}: {reason}", status)
