"""The Clerks' change feed API. It runs the logic of `client.core.feeds` in threads or tasks."""
