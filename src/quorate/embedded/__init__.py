"""Nodes that run inside a program, and replicate a class or a state machine of that program.

From the program down: a node (`nodes`, `replicated_machine`) starts and stops; its `handle` makes
calls; the `link` passes them to `quorate.node.local_calls`, which decides everything about order
and repetition. The `runner` runs the life cycle of a server.

Another process calls a class with a `client`, which sends the `call_commands` to a node.
"""
