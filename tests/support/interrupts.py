"""Simulates Ctrl-C after each call of a built-in function, where Python runs signal handlers."""

import itertools
import sys


def interrupted_runs(function):
    """Runs a function with a later interrupt each time, and yields after each interrupted run."""
    for returns in itertools.count():
        count = itertools.count()

        def interrupt(_frame, event, _argument, returns=returns, count=count):
            if event == "c_return" and next(count) == returns:
                raise KeyboardInterrupt

        try:
            sys.setprofile(interrupt)
            function()
        except KeyboardInterrupt:
            pass
        finally:
            sys.setprofile(None)
        if next(count) <= returns:
            return
        yield
