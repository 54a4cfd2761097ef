"""What the ports for clients, peers and HTTP share: listening, TLS, and the log of refusals."""
