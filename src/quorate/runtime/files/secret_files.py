"""Reads passwords, keys and certificates from files or pipes.

A pipe, as in `--password-file <(vault read ...)`, keeps a secret off the disk. It can be read only
once, but a running node reloads its files. The content of each pipe is therefore cached.
"""

import errno
import os
import re
import stat
import threading
from pathlib import Path

from quorate.runtime.files.system_errors import cause_of

MAX_FILE_BYTES = 64 * 1024 * 1024
"""Guards against endless files such as /dev/urandom. The largest revocation lists still fit."""

_CONTENT = re.compile(r"[\n\0]|-----BEGIN|LS0tLS1CRUdJT")  # the last is `-----BEGIN` in Base64

_from_pipes: dict[tuple[Path, int, int], bytes] = {}
_pipe_lock = threading.Lock()


class SecretFileError(ValueError):
    """A file cannot be read. The message gives the name and the cause, and never a secret."""

    def __init__(self, name: object, cause: str, *, is_missing: bool = False) -> None:
        super().__init__(f"{name}: {cause}")
        self.is_missing = is_missing


def read_secret_file(path: Path) -> bytes:
    """Returns the content of a file or pipe.

    Raises:
        SecretFileError: it cannot be read.
    """
    if _CONTENT.search(str(path)):
        raise SecretFileError("(not shown)", "give the path of a file, not its content")
    try:
        found = path.stat()
        if stat.S_ISREG(found.st_mode):
            return _read(path)
        with _pipe_lock:
            pipe = path, found.st_dev, found.st_ino
            if pipe not in _from_pipes:
                _from_pipes[pipe] = _read(path)
            return _from_pipes[pipe]
    except OSError as error:
        cause = cause_of(error) + _advice(path, error)
        raise SecretFileError(path, cause, is_missing=error.errno == errno.ENOENT) from None


def _read(path: Path) -> bytes:
    with path.open("rb") as file:
        content = file.read(MAX_FILE_BYTES + 1)
    if len(content) > MAX_FILE_BYTES:
        raise SecretFileError(path, f"it has more than {MAX_FILE_BYTES // 2**20} MiB")
    return content


def _advice(path: Path, error: OSError) -> str:
    if error.errno == errno.EACCES:
        return (
            f". Let user {os.geteuid()}, which runs this, read it and enter its parent directories"
        )
    if error.errno == errno.EISDIR:
        return ". Name a file in it. Docker makes a directory if the file to mount does not exist"
    if error.errno == errno.ENOENT and path.is_symlink():
        return ". It is a symbolic link: its target has to exist too, also inside a container"
    return ""
