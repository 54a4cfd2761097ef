"""The commands about a connection, the node or the cluster. Those on data are in `kv.commands`."""
