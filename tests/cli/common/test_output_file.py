"""Signals that end a command which writes a file."""

import asyncio
import signal

import pytest

from quorate.cli.common.output_file import interrupted_by_signals


def test_signal_does_not_interrupt_a_callback_of_the_event_loop():
    """SIGTERM once hit the callback that wakes a task, so `quorate backup` waited for ever."""
    steps = []

    def callback():
        signal.raise_signal(signal.SIGTERM)
        steps.append("the callback has finished")

    async def main():
        asyncio.get_running_loop().call_soon(callback)
        await asyncio.Event().wait()

    with interrupted_by_signals(), pytest.raises(KeyboardInterrupt):
        asyncio.run(main())
    assert steps == ["the callback has finished"]


def test_signal_interrupts_other_code_at_once():
    with interrupted_by_signals(), pytest.raises(KeyboardInterrupt):
        signal.raise_signal(signal.SIGTERM)
