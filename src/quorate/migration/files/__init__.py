"""Imports data files into a cluster, for `quorate import`.

`file_import` is the entry point. It delegates Redis's append-only files (AOFs) to `append_only`.
"""
