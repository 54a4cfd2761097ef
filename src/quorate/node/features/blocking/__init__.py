"""Blocking commands such as `BLPOP`, whose clients wait for an element.

A blocked client is known only to its own node, and causes no log writes while it is idle.
"""
