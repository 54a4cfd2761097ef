"""What is on the disk: the write-ahead log, snapshots, and the identity of the directory.

`store.Store` is the entry point: a driver gives it a `disk.Disk`, and works with its `snapshots`
and with the errors in `errors`. Threads, clocks and real files are behind `Disk`.

To understand the log, read in this order:

1. `frames`: how one record is laid out in a file, and what a damaged one means;
2. `wal`: how the log grows, frame by frame and segment by segment (`segments`);
3. `recovery`: how it is read back.

`restart` then decides what a node starts with, if the log and the snapshots do not agree.
"""
