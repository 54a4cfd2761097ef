"""Logins and permissions of a node's clients. The users themselves are in `kv.acl`."""
