"""Clients that wait for an element. They are local to their node, and write nothing while idle."""
