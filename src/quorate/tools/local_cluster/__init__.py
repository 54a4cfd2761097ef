"""The processes of a cluster on this machine, for `quorate up` and for tests."""
