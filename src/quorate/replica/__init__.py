"""Replicated state machines. docs/develop/embedding/index.md explains how to run your own."""

from quorate.replica.simple_machine import SimpleMachine
from quorate.replica.state_machine import SECTION_BYTES, StateMachine

__all__ = ["SECTION_BYTES", "SimpleMachine", "StateMachine"]
