"""Temporary clusters of real processes, for testing applications that use Quorate."""
