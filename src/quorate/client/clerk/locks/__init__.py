"""The Clerks' API for distributed locks, semaphores and leader elections.

The lease logic is in `client.core.coordination`. This package runs it in a thread or an event loop,
and provides the objects that applications use.
"""
