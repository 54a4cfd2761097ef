"""One client's connection. Start reading at `client`, which implements its life cycle.

It connects the parts of a connection: its `context`, the `grouping` of its commands, the limit on
its `buffers`, the `invalidations` for its cache, and the parts in the packages below this one. A
part's state changes only in its own methods.
"""
