"""For students of MIT's Raft course: the course's tests, run against the production code.

MIT 6.824 (now 6.5840) grades a Raft library and a key/value service with two test suites, which
docs/internals/testing.md describes:

* `raft/` tests Raft (lab 2), and `kv/` tests the key/value service (lab 3). Each contains a server,
  a harness and the tests. `suite` lists all tests.
* `environment/` provides the course's network, persister, clock and output format to both suites.
* `runner` runs and checks one test. `planned_runs` runs many tests and saves their outcomes.
  `command` implements `quorate lab`.
"""
