"""The tests of MIT's Raft course, run against this project's own code.

MIT 6.824 (now 6.5840) grades a Raft library and a key/value service with two test suites, which
docs/internals/testing.md describes:

* `raft/` is the suite for Raft (lab 2), `kv/` the one for the key/value service (lab 3). Each has
  its server, its harness and its tests. `suite.py` lists all tests.
* `environment/` is what both run in: the course's network and persister, clock and printed lines.
* `runner` runs and judges one test, `jobs` runs many and saves their outcomes, and `command` is
  `quorate lab`.
"""
