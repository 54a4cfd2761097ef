"""The environment of both lab suites: the course's network, persister, clock and output format."""
