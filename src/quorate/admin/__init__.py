"""What the command line and the web console do with a running cluster, and how they judge it."""
