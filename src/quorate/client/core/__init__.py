"""The Python clients without I/O: `clerk`, `pipelines` for `quorate.Redis`, and what they share."""
