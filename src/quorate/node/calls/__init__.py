"""One call of a client, apart from its connection: its request, encoding, sizes and errors."""
