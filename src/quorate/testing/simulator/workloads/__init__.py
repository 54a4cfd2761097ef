"""The clients of a simulated run, by subject, each beside the check of its replies."""
