"""Imports the append-only files of a Redis or Valkey.

`layout` finds and opens the files. `whole` reads them twice: `Rehearsal` finds damage and the keys
that the cluster does not support, and then `AofReplay` replays all writes in the cluster.
"""
