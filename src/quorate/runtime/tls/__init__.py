"""Certificates, contexts and sessions of TLS."""
