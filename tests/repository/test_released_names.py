"""Programs that were written for an earlier release still find their names and parameters.

`released_names/` has a list for each release: all that its manual or an `__all__` names, with the
public methods of the classes. `=` marks a parameter with a default.
"""

import inspect
import pickle
import pkgutil
import subprocess
import sys
from pathlib import Path

import pytest

import quorate
from quorate.testing import LocalClusterError

RELEASES = sorted(Path(__file__).with_name("released_names").glob("*.txt"))


def check_parameters(function, released):
    """Binds the shortest and the longest released call, and compares the order of the names."""
    signature = inspect.signature(function)
    present = [each for each in signature.parameters.values() if each.name != "self"]
    signature = signature.replace(parameters=present)
    words = [word for word in released.split(", ") if word not in {"", "/"}]
    end = next((n for n, word in enumerate(words) if word[0] == "*"), len(words))
    positional = [word.rstrip("=") for word in words[:end]]
    assert [each.name for each in present[:end]] == positional
    keywords = [word for word in words[end:] if word[0] != "*"]
    more = [None] * any(word[0] == "*" and word[1:].isidentifier() for word in words)
    signature.bind(*positional, *more, **{word.rstrip("="): None for word in keywords})
    signature.bind(
        *[word for word in words[:end] if not word.endswith("=")],
        **{word: None for word in keywords if not word.endswith("=")},
    )


@pytest.mark.long
@pytest.mark.parametrize("release", RELEASES, ids=lambda path: path.stem)
@pytest.mark.interpreted  # compiled classes have no signatures
def test_released_names_and_parameters_exist(release):
    broken = {}
    for line in release.read_text().splitlines():
        path, parenthesis, parameters = line.removesuffix(")").partition("(")
        try:
            found = pkgutil.resolve_name(path)
            if parenthesis:
                check_parameters(found, parameters)
        except (AssertionError, AttributeError, ImportError, TypeError) as error:
            broken[line] = error
    assert not broken, "\n".join(f"{line}: {error}" for line, error in broken.items())


def test_exception_that_a_release_has_pickled_is_loaded():
    error = pickle.loads(b"cquorate.clerk.errors\nCommandError\n(VERR no\ntR.")
    assert (type(error), error.args) == (quorate.CommandError, ("ERR no",))
    error = pickle.loads(b"cquorate.tools.local_cluster.cluster_file\nLocalClusterError\n(Vno\ntR.")
    assert type(error) is LocalClusterError


def test_results_that_a_release_has_pickled_are_loaded():
    scored = b"cquorate.runtime.handles.sorted_sets\nScored\n(Va\nF1\ntR."
    position = b"cquorate.runtime.handles.places\nCoordinates\n(F1\nF2\ntR."
    assert type(pickle.loads(scored)) is quorate.Scored
    assert type(pickle.loads(position)) is quorate.Coordinates


THREADS = """
import threading
from concurrent.futures import ThreadPoolExecutor
import quorate
together = threading.Barrier(8)

def import_clerk(_):
    together.wait()
    from quorate.runtime.clerk import Clerk
    return Clerk

assert set(ThreadPoolExecutor(8).map(import_clerk, range(8))) == {quorate.Clerk}
assert quorate.clerk.errors.CommandError is quorate.CommandError
assert quorate.runtime.clerk.__spec__.name == "quorate.client.clerk.blocking"
"""


@pytest.mark.long
def test_threads_import_an_old_path_at_once():
    subprocess.run([sys.executable, "-c", THREADS], check=True)


def test_stream_of_the_first_release_works():
    from quorate.clerk import stream  # noqa: PLC0415 - the import is what is tested

    assert stream.ReplyStream().receive(stream.encode_requests([(b"PING",)])) == [[b"PING"]]


def test_other_old_paths_are_not_found():
    with pytest.raises(ModuleNotFoundError):
        __import__("quorate.clerk.nothing")
