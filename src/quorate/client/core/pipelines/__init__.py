"""The core of `quorate.Redis`, without I/O: a connection to a Redis that outlives any node.

`ClientState` takes the commands of a program, and `Sender` carries them to some node. Their
methods are generators of `steps`, which a blocking or an asynchronous driver carries out.
"""
