"""The core of `quorate.Redis`, without I/O: a Redis connection that survives failed nodes.

`ClientState` accepts the commands of a program, and `Sender` delivers them to a node. Their
methods are generators of `steps`, which a blocking or an asynchronous driver performs.
`waiting` has the blocking commands and `subscriber` the subscriptions, for the Clerks too.
"""
