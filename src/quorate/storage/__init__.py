"""A node's on-disk state: the write-ahead log, snapshots, and the data directory's identity.

`store.Store` is the entry point. A driver passes it a `disk.Disk`, and also uses the store's
`snapshots` and the exceptions in `errors`. Threads, clocks and real files are hidden behind `Disk`.

To understand the log, read in this order:

1. `frames`: how one record is laid out in a file, and how damage is recognised;
2. `wal`: how the log grows, frame by frame and segment by segment (`segments`);
3. `recovery`: how the log is read back.

`restart` then decides which state a node starts with if the log and the snapshots disagree.
"""
