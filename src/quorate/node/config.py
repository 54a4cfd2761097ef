"""`CONFIG`: the settings that programs ask a Redis for."""

from quorate.kv.errors import CommandError
from quorate.kv.glob import glob_matches
from quorate.kv.help import help_on
from quorate.kv.keyspace import databases_at
from quorate.kv.replies import OK, Reply
from quorate.node.commands import Arguments
from quorate.node.limits import NodeLimits
from quorate.node.requests import printable

_HELP = {
    "GET <pattern> [<pattern> ...]": "Return settings and their values.",
    "SET <setting> <value> [...]": "Set maxmemory; accept the present value of other settings.",
    "RESETSTAT": "Count from 0 again what INFO shows.",
}
_ADVICE = {
    "maxmemory": "set it alone, outside of MULTI, in a cluster of level 5 or later",
    "maxmemory-policy": "no key is ever evicted: give keys a time to live instead",
}
_MAX_PATTERNS = 1_000


def _settings(limits: NodeLimits, level: int, max_memory: int) -> dict[str, str]:
    """Returns what a Redis would show that behaves like this node."""
    longest = limits.max_value_bytes if level == 1 else limits.max_large_value_bytes
    return {
        "appendfsync": "always",
        "appendonly": "yes",
        "cluster-enabled": "no",
        "databases": str(databases_at(level)),
        "maxclients": str(limits.max_connections),
        "maxmemory": str(max_memory),
        "maxmemory-policy": "noeviction",
        "notify-keyspace-events": "",
        "proto-max-bulk-len": str(longest),
        "requirepass": "",
        "save": "",
        "timeout": "0",
    }


def config(words: Arguments, limits: NodeLimits, level: int, max_memory: int) -> Reply:
    """Executes `CONFIG GET`, and `CONFIG SET` of what is so already."""
    settings = _settings(limits, level, max_memory)
    match [words[1].upper(), *words[2:]]:
        case [b"GET", _, *more] if len(more) >= _MAX_PATTERNS:
            raise CommandError(f"CONFIG GET takes up to {_MAX_PATTERNS} patterns")
        case [b"GET", first, *more]:
            patterns = [pattern.lower() for pattern in (first, *more)]
            return {
                name: value
                for name, value in settings.items()
                if any(glob_matches(pattern, name.encode()) for pattern in patterns)
            }
        case [b"SET", _, _, *_] if len(words) % 2 == 0:
            for name, value in zip(words[2::2], words[3::2], strict=True):
                _check(settings, name, value)
            return OK
        case [b"HELP"]:
            return help_on("CONFIG", _HELP)
        case [b"REWRITE"]:
            raise CommandError("The server is running without a config file")
        case [b"GET" | b"SET" | b"REWRITE" as known, *_]:
            subcommand = known.decode().lower()
            raise CommandError(f"wrong number of arguments for 'config|{subcommand}' command")
        case _:
            raise CommandError(f"unknown subcommand '{printable(words[1])}'. Try CONFIG HELP.")


def check_requirepass(words: Arguments, *, is_open: bool) -> None:
    """Refuses a `CONFIG SET` by which Redis would set or remove the password of `default`."""
    if words[1].upper() == b"SET":
        for name, value in zip(words[2::2], words[3::2], strict=False):
            if name.lower() == b"requirepass" and (value or not is_open):
                rules = "resetpass >PASSWORD" if value else "nopass"
                raise CommandError(f"change the password with ACL SETUSER default {rules}")


def _check(settings: dict[str, str], name: bytes, value: bytes) -> None:
    """Refuses a change."""
    shown = printable(name)
    present = settings.get(shown.lower())
    if present is None:
        raise CommandError(f"Unknown option or number of arguments for CONFIG SET - '{shown}'")
    if printable(value).lower() != present:
        advice = _ADVICE.get(shown.lower(), "what can be chosen is an option of `quorate serve`")
        raise CommandError(
            f"CONFIG SET failed (possibly related to argument '{shown}') - it is '{present}'; "
            f"{advice}"
        )
