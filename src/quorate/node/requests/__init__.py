"""The life cycle of a request: parsing, submission, and its outcome or timeout."""
