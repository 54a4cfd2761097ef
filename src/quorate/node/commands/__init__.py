"""The general commands about a connection, a node or the cluster.

Each feature keeps its commands in its own module or package, and the data commands are in
`kv.commands`. `definitions.node_command` explains how to define a command.
"""
