"""The users of a cluster and their permissions, which are replicated state."""
