"""Judges the ratios of paired rounds."""

import math
import statistics
from collections.abc import Sequence

T_QUANTILES = (12.71, 4.30, 3.18, 2.78, 2.57, 2.45, 2.36, 2.31, 2.26, 2.23)
"""The 97.5 % quantiles of Student's t distribution with 1, 2, ... degrees of freedom."""


def mean_ratio(ratios: Sequence[float]) -> tuple[float, float, float]:
    """Returns the geometric mean of at least two ratios, and its 95 % confidence interval."""
    logarithms = [math.log(ratio) for ratio in ratios]
    mean = statistics.fmean(logarithms)
    # With more rounds than the table has, the interval is slightly too wide.
    quantile = T_QUANTILES[min(len(ratios) - 1, len(T_QUANTILES)) - 1]
    margin = quantile * statistics.stdev(logarithms) / math.sqrt(len(ratios))
    return math.exp(mean), math.exp(mean - margin), math.exp(mean + margin)


def format_ratio(ours: Sequence[float], theirs: Sequence[float]) -> str:
    """Returns the mean ratio of the figures of each round, with its interval."""
    mean, low, high = mean_ratio([our / their for our, their in zip(ours, theirs, strict=True)])
    return f"{mean:.2f} ({low:.2f} - {high:.2f})"
