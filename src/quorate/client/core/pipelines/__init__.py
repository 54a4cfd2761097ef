"""A Redis connection that survives failed nodes, without I/O.

`client_state` turns a program's commands into `requests`, and `waiting` does so for blocking ones.
A `caller` passes each request to a `link`, the core that delivers it. `subscriber` is the core of
a connection on which a node sends unasked.
"""
