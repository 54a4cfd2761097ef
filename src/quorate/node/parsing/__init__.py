"""Turns the arguments of a command into a request, within the limits of this node."""
