"""Executes each command of a client.

`dispatch` decides how, and the other modules handle one family of commands each. `asking` sends the
proxy's own questions to a node, and `rejections` chooses the error if a request fails.
"""
