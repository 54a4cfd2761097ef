"""Error messages about a command in the log that cannot be applied. They never show values."""

import contextlib
import shlex
from collections.abc import Iterable
from itertools import islice
from pathlib import Path

import msgspec

from quorate.kv.formats.entries import Attempt, LoggedCommand, LoggedTransaction, PutBack, Upkeep
from quorate.kv.formats.short_writes import ShortWrite
from quorate.kv.formats.subscriptions import SubscriberChange
from quorate.kv.transactions import TRANSACTED
from quorate.kv.writes import as_request, decode_write
from quorate.replica.state_machine import ApplyError, Place

GUIDE = "docs/operate/repair.md#a-command-that-stops-the-nodes"
_SHOWN = 5
_SHOWN_KEY_BYTES = 64


def describe_failure(place: Place, command: bytes, cause: str) -> str:
    """Describes a command's log position, name and first keys, and why it fails."""
    what = ""
    with contextlib.suppress(MemoryError, msgspec.DecodeError, UnicodeDecodeError):
        what = f" ({_describe_command(command)})"
    return f"command {place}{what} fails: {cause}"


def advice_of_node(error: ApplyError, data_dir: Path | str, node: int) -> str:
    """Returns the final message of a node that has failed to apply a command."""
    return (
        f"{describe_failure(error.place, error.command, error.cause)}. It is in the log at index "
        f"{error.place.entry}, position {error.place.position}, so this node may fail again at "
        f"each start. No data is lost. If it stops a majority, follow {GUIDE}: stop all nodes, and "
        f"run `{recover_command(data_dir, node, [error.place])}`"
    )


def recover_command(data_dir: Path | str, node: int, places: Iterable[Place]) -> str:
    """Returns the command line that checks whether these logged commands can be skipped."""
    skips = " ".join(f"--skip {place}" for place in places)
    return f"quorate recover --data-dir {shlex.quote(str(data_dir))} --id {node} {skips}"


def _describe_command(command: bytes) -> str:
    write = decode_write(command)
    if isinstance(write, ShortWrite):
        write = as_request(write)
    if isinstance(write, LoggedCommand | Attempt):
        return f"{_name(write.arguments)}{_keys([write.arguments])} in database {write.database}"
    if isinstance(write, PutBack):
        return f"the return of popped elements to {_quoted(write.key)} in database {write.database}"
    if isinstance(write, LoggedTransaction):
        calls = [arguments for _, arguments in write.calls]
        names = _listed(dict.fromkeys(map(_name, calls)))
        return f"a transaction of {names}{_keys(calls)}"
    if isinstance(write, Upkeep):
        return "a node's own write for eviction"
    if isinstance(write, SubscriberChange):
        return "a node's own count of subscribers"
    return "a change of users or settings"


def _name(arguments: list[bytes]) -> str:
    return (
        arguments[0].decode() if arguments and arguments[0] in TRANSACTED else "an unknown command"
    )


def _keys(calls: list[list[bytes]]) -> str:
    keys: dict[bytes, None] = {}
    for arguments in calls:
        if arguments and arguments[0] in TRANSACTED and len(keys) <= _SHOWN:
            used = TRANSACTED[arguments[0]].used_keys(arguments)
            keys.update((key, None) for key, _ in used[: _SHOWN + 1])
    return f" on {_listed(map(_quoted, keys))}" if keys else ""


def _quoted(key: bytes) -> str:
    return repr(key[:_SHOWN_KEY_BYTES])[1:] + ("..." if len(key) > _SHOWN_KEY_BYTES else "")


def _listed(texts: Iterable[str]) -> str:
    first = list(islice(texts, _SHOWN + 1))
    return ", ".join(first[:_SHOWN]) + (" and more" if len(first) > _SHOWN else "")
