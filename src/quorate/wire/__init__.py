"""Connections as bytes: RESP with clients (`resp_*`), frames between nodes (`peer_*`)."""
