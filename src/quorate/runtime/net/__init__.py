"""DNS lookups, local ports and TCP connections."""
