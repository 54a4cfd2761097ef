"""Imports data files. `file_import` is the entry point, and delegates AOFs to `append_only`."""
