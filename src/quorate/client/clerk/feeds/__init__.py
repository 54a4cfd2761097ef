"""The Clerks' readers of change feeds: threads and tasks around `quorate.client.core.feeds`."""
