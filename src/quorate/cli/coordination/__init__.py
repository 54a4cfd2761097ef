"""The commands for locks and change feeds: `quorate lock`, `watch` and `feed`."""
