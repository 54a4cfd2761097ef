"""Keeps the application's decimal context away from a replicated class, and tells the developer.

A node runs methods in a greenlet (`quorate.slices`), which starts without context variables. So
they compute with the default decimal context, and existing logs depend on that.
"""

import contextvars
import decimal
import sys
import warnings
from collections.abc import Callable
from operator import attrgetter

IGNORED_CONTEXT = (
    "a replicated class ignores the decimal context that this thread has set, and computes with "
    "the default precision and rounding: use `with decimal.localcontext(...)` inside its methods"
)

_settings_of = attrgetter("prec", "rounding", "Emin", "Emax", "clamp", "traps")
_OWN_FILES = (__file__.removesuffix("decimals.py"),)


def run_as_on_node[ResultT](method: Callable[[], ResultT]) -> ResultT:
    """Runs a method for a unit test, and warns if it would have used another decimal context."""
    variables = contextvars.Context()
    result = variables.run(method)
    used = [each for each in variables.values() if isinstance(each, decimal.Context)]
    if used and _is_customized():  # the first operation on a `Decimal` sets the variable
        warnings.warn(IGNORED_CONTEXT, RuntimeWarning, skip_file_prefixes=_OWN_FILES)
    return result


def ignores_context(cls: type) -> bool:
    """Whether this thread has its own decimal context, and the class's module uses decimals."""
    names = getattr(sys.modules.get(cls.__module__), "__dict__", {})
    return _is_customized() and any(
        each is decimal or each is decimal.Decimal for each in names.values()
    )


def _is_customized() -> bool:
    return _settings_of(decimal.getcontext()) != _settings_of(decimal.DefaultContext)
