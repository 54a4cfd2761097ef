"""Hash commands, including field expiry."""
