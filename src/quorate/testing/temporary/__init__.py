"""Clusters of real processes for the tests of programs that use Quorate."""
