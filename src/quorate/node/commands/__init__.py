"""The general commands about a connection, a node or the cluster.

A feature's commands are in its own room, and those on the data in `kv.commands`.
`requests.node_command` explains how a command is defined.
"""
