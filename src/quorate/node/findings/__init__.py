"""Everything that can be wrong with a running cluster, as one list (`catalogue.FINDINGS`).

A node puts facts into its status. Each finding is a function of that status, defined in the module
of its subject. `tracker` turns the results into `NodeStatus.findings`, from which the log,
`explain`, `upgrade --check`, `/readyz`, the metrics and the web console read them. Alert rules and
the manual's table are generated from the list: `make reference`.
"""
