"""The clients and the operator of a simulated run."""
