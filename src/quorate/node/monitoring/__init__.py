"""What a node measures and reports: status, metrics, slow commands, `MONITOR` and the audit log."""
