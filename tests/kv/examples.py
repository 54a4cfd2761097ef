"""Settings of Hypothesis for tests with expensive examples."""

from hypothesis import settings

few_examples = settings(max_examples=settings().max_examples // 4)
"""A quarter of those of the profile: 25 in CI, and 500 in `make soak`."""
