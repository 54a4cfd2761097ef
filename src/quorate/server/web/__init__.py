"""A node's HTTP port: health checks, metrics, and the web console."""
