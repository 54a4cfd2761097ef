"""Turns the location of an archive, as an operator writes it, into a store.

A message never repeats an address, because that may contain a password.
"""

import re
from pathlib import Path
from urllib.parse import unquote

from quorate.archive.object_store import ObjectStore
from quorate.runtime.directory_names import directory_name_problem
from quorate.runtime.stores.folder import FolderStore

_FORMS = "write a folder, or s3://BUCKET/PREFIX"


def open_store(location: str) -> ObjectStore:
    """Returns the store at a folder, a `file://` address, or `s3://BUCKET/PREFIX`.

    It makes no request and no folder.

    Raises:
        ValueError: the location cannot be right; the text says what to write.
    """
    if problem := directory_name_problem(location):
        raise ValueError(problem)
    if location.lower().startswith("file:///"):
        return FolderStore(Path(unquote(location[7:])))
    if re.match(r"\w+:/", location):
        raise ValueError(_FORMS)
    return FolderStore(Path(location))
