"""The stream type. `stream` describes how its parts fit together."""
