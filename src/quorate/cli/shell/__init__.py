"""`quorate shell`: an interactive and scriptable client, similar to `redis-cli`."""
