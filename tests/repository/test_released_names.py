"""Programs that follow the previous release's user docs still find their names and parameters.

`released_names/` lists the names that those docs show. `=` marks a parameter with a default. All
other names may change freely.
"""

import inspect
import pkgutil
from pathlib import Path

import pytest

pytestmark = pytest.mark.long

(NAMES,) = Path(__file__).with_name("released_names").glob("*.txt")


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


@pytest.mark.interpreted  # compiled classes have no signatures
def test_released_names_and_parameters_exist():
    broken = {}
    for line in NAMES.read_text().splitlines():
        path, parenthesis, parameters = line.removesuffix(")").partition("(")
        try:
            found = pkgutil.resolve_name(path)
            if parenthesis:
                check_parameters(found, parameters)
        except (AssertionError, AttributeError, ImportError, TypeError) as error:
            broken[line] = error
    assert not broken, "\n".join(f"{line}: {error}" for line, error in broken.items())
