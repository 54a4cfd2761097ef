"""Sans-I/O wire protocols: RESP for clients (`resp_*`), and frames between nodes (`peer_*`)."""
