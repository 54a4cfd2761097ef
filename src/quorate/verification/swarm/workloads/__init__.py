"""The workloads of a simulated run. Each has clients for one feature, and checks their replies."""
