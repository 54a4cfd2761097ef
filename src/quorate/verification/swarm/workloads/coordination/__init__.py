"""The clients of `quorate swarm --coordination`: locks, elections and change feeds."""
