"""Checks, while a node runs, the files and secrets that its next start would read.

The results are `NodeStatus.file_problems`. Files are read in threads, since a file system may hang.
"""
