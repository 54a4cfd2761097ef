"""Compares the settings and users of a running source with the cluster's, and copies them.

`configuration` reads either side. `values` and `users` compute the differences, without I/O.
`carrier` reports or applies the differences during an import.
"""
