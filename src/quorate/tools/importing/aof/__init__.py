"""Imports the append-only files of a Redis or Valkey.

`layout` finds and opens the files. `whole` reads them twice: `Rehearsal` finds damage and the keys
that the cluster cannot take, and then `Replay` repeats all writes in the cluster.
"""
