"""Imports files. `file_import` runs it, and passes append-only files on to `append_only`."""
