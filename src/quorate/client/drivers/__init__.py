"""The two drivers, `blocking` and `asynchronous`. Each runs any core over the same `sockets`."""
