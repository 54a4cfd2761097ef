"""Health checks. A *finding* is a named problem in a running cluster, with advice on fixing it.

A node records facts in its status. Each finding is detected by a function of that status, defined
in the module for its topic, and `catalogue.FINDINGS` lists them all. `tracker` turns the results
into `NodeStatus.findings`, which feeds the log, `explain`, `upgrade --check`, `/readyz`, the
metrics and the web console. `make reference` generates the alert rules and the manual's table from
the list.
"""
