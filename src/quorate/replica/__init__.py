"""Replicated state machines. docs/develop/embedding/index.md explains how to run your own."""

from quorate.replica.machines.simple_machine import SimpleMachine
from quorate.replica.machines.state_machine import SECTION_BYTES, StateMachine

__all__ = ["SECTION_BYTES", "SimpleMachine", "StateMachine"]
