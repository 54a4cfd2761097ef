"""Lists the threads of the test's own process."""

import threading


def started_threads():
    """Returns the live threads that `threading` has started.

    `threading.enumerate` also lists a placeholder for any other thread that has logged a line, such
    as a connection attempt by an earlier test's client. A placeholder can appear at any time.
    """
    return {each for each in threading.enumerate() if not each.name.startswith("Dummy-")}
