"""`quorate member heal`: a node that differs from the others gets their data in place of its own.

1. The command removes the member (`steps`). When that is committed, the other voters have every
   committed entry, so the node's log and vote are no longer needed.
2. It orders the node to begin again. The node ends its server, moves its files into a folder
   (`old_files`), and starts in the same process as with `--join` (`restart`).
3. The command adds the node as `quorate member rejoin` does.

The state of cluster and node tells which step is next, so the command can be repeated.
"""
