"""Locks, semaphores and elections of the Clerks. `client.core.coordination` makes the decisions."""
