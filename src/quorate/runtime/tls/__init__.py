"""TLS certificates, contexts and sessions."""
