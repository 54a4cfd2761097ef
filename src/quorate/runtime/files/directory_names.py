"""Names of directories that are almost certainly a mistake."""

from pathlib import Path


def directory_name_problem(name: str) -> str:
    """Says what is wrong with a name that is empty, has quotes around it, or an unexpanded `~`.

    An empty name comes from an unset variable. The others would create a new directory below the
    working directory, and in a container the data would be lost with the container. Returns an
    empty string if the name is fine, or if a directory of this name exists.
    """
    if not name:
        return "the directory name is empty"
    problem = ""
    if name != name.strip("\"' \t\r\n"):
        problem = f"the directory name {name!r} has quotes or spaces around it: remove them"
    elif name.startswith("~"):
        problem = f"the ~ in the directory name {name!r} was not expanded: write the full path"
    return "" if problem and Path(name).exists() else problem
