"""Finds the definition of a call and makes its request. Parsing changes no state."""
