"""A client's connection without I/O: its state, its requests in order, and its replies."""
