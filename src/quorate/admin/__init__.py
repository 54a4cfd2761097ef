"""Diagnosis and administration of a running cluster, for the CLI and the web console."""
