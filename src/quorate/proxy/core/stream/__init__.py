"""A client's bytes and unexecuted commands. Nothing here talks to the cluster."""
