"""Advice for operators about file system errors and mistyped directory names.

Every command imports this module, so it must not import anything slow.
"""

import errno
import os
import re
from pathlib import Path

_UNSUPPORTED = (
    "This file system lacks the locks and fsync that Quorate needs, as do some network and "
    "user-space file systems: choose a directory on a local disk"
)
_GONE = "The file system cannot be reached, maybe because it is on the network: mount it again"
_PATH = "Correct the path"

_ADVICE = {
    errno.EACCES: "User {user}, which runs this, needs the right to read and write there, and to "
    "enter each directory above",
    errno.EPERM: "User {user}, which runs this, must own it, and no attribute (`lsattr`) or "
    "security policy may forbid it",
    errno.EROFS: "The file system is mounted read-only: mount it for writing, or choose another "
    "place. Linux remounts a disk read-only after errors: check `dmesg`",
    errno.ENOTDIR: "A part of this path is a file, where a directory has to be: correct the path",
    errno.ELOOP: _PATH,
    errno.ENAMETOOLONG: _PATH,
    errno.ENOSPC: "Free some space, or choose another place",
    errno.EDQUOT: "Free some space, or raise the quota of user {user}",
    errno.EFBIG: "Raise the limit on the size of files: that of the process (`ulimit -f`, "
    "LimitFSIZE= in a unit file), or that of the file system",
    errno.EMFILE: "Raise the limit on open files of this process (`ulimit -n`, LimitNOFILE= in a "
    "unit file)",
    errno.ENFILE: "Raise the limit on open files of this machine (`sysctl fs.file-max`)",
    errno.ENOLCK: _UNSUPPORTED,
    errno.ENOSYS: _UNSUPPORTED,
    errno.EOPNOTSUPP: _UNSUPPORTED,
    errno.EINVAL: _UNSUPPORTED,
    errno.ESTALE: _GONE,
    errno.ENOTCONN: _GONE,
    errno.ETIMEDOUT: _GONE,
}


def advice_on(error: OSError) -> str | None:
    """Returns what an operator can do; None if there is no advice for this error."""
    advice = _ADVICE.get(error.errno or 0)
    return None if advice is None else advice.format(user=os.geteuid())


def cause_of(error: OSError) -> str:
    """Returns the system's description of the error."""
    return os.strerror(error.errno) if error.errno is not None else str(error)


def explained(error: OSError) -> str:
    """Returns the cause and the advice, for appending to an error message."""
    advice = advice_on(error)
    return cause_of(error) + ("" if advice is None else f". {advice}")


def directory_name_problem(name: str) -> str:
    """Says what is wrong with a name that is empty, is in quotes, or has an unexpanded `~` or `$`.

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
    elif variable := re.search(r"\$\{\w+\}|(?<![^/])\$\w+", name):
        problem = f"{variable[0]} in {name!r} was not expanded: write the full path"
    return "" if problem and Path(name).exists() else problem
