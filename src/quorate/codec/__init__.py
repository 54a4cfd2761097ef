"""Binary encodings of log entries, on-disk records and messages between nodes."""
