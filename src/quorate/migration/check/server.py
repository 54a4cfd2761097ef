"""Checks what a source reports about itself: commands, modules, formats, functions, replication."""

import re
from collections import Counter
from collections.abc import Iterator

from quorate.migration.check.report import CheckReport
from quorate.migration.check.scratch import Scratch
from quorate.migration.commands import has_command
from quorate.migration.reports import ImportFailedError, counted, denial, quoted
from quorate.migration.source import Shards, Source, fields_of
from quorate.node.features.logins.permissions import MISSING_COMMANDS, MISSING_SUBCOMMANDS

_CALLS = re.compile(r"^cmdstat_(\S+):calls=([1-9]\d*)", re.MULTILINE)
_MODULE = re.compile(rb"^module:name=([\w.-]+)", re.MULTILINE)
_HARMLESS = frozenset({"client|capa", "psync", "replconf", "sync"})
"""Replicas send these commands, or clients that ignore the error."""
_ADMINISTRATIVE = (
    MISSING_COMMANDS | MISSING_SUBCOMMANDS | {"cluster", "commandlog", "hotkeys", "trimslots"}
)
_PRODUCTS = {"ft": "RediSearch", "json": "RedisJSON", "ts": "RedisTimeSeries", "bf": "RedisBloom"}
_NEWEST = {"Redis": (8, 12), "Valkey": (9, 2)}
"""The latest releases whose data formats `rdb.reader` recognises."""
_IMPORT_COMMANDS = (b"PSYNC ? -1", b"REPLCONF", b"TIME", b"MULTI", b"EXEC", b"DUMP key")


def check_commands(shards: Shards, level: int, report: CheckReport) -> None:
    """Reports the commands that the source has executed and the cluster lacks."""
    calls: Counter[str] = Counter()
    for source in shards:
        (reply,) = source.call([[b"INFO", b"commandstats"]])
        found = _CALLS.findall(reply.decode(errors="replace")) if isinstance(reply, bytes) else []
        calls.update({name.lower(): int(count) for name, count in found})
        if not found:
            report.gap("the commands in use: the source does not show INFO commandstats")
        elif source.is_replica:
            report.gap("the commands that clients send to the master: check the master too")
    missing: dict[str, list[str]] = {}
    administrative = []
    for name in sorted(calls.keys() - _HARMLESS):
        if has_command(name, level):
            continue
        shown = f"{name.upper().replace('|', ' ')} ({counted(calls[name], 'call')})"
        if {name, name.partition("|")[0]} & _ADMINISTRATIVE:
            administrative.append(shown)
        else:
            missing.setdefault(_why_missing(name), []).append(shown)
    for reason, names in missing.items():
        report.problem(f"clients use {', '.join(names)}: {reason}")
    if calls and not missing:
        report.ok(
            "Quorate supports the commands that applications have used since the source's last "
            "restart or CONFIG RESETSTAT"
        )
    if administrative:
        report.note(
            f"Quorate lacks the administrative commands {', '.join(administrative)}: update any "
            "script that sends them"
        )


def _why_missing(name: str) -> str:
    if has_command(name):
        return "the cluster's feature level is too low; see `quorate upgrade`"
    product = _PRODUCTS.get(name.partition(".")[0], "these commands")
    return f"Quorate does not support {product}, so change those clients or leave them on Redis"


def check_server(source: Source, level: int, report: CheckReport) -> list[bytes]:
    """Returns the function libraries that can be imported."""
    _check_modules(source, report)
    _check_format(source, report)
    _check_replication(source, report)
    return list(_check_libraries(source, level, report))


def _check_modules(source: Source, report: CheckReport) -> None:
    """Names the modules. Redis 8 bundles several, so a module is a problem only if it is used."""
    (reply,) = source.call([[b"INFO", b"modules"]])
    if not reply or isinstance(reply, Exception):
        report.gap("modules: the source does not show INFO modules")
        return
    if names := sorted(set(_MODULE.findall(reply)) - {b"lua"}):  # Valkey's scripting engine
        report.note(
            f"the source has loaded modules, which Quorate lacks: {b', '.join(names).decode()}"
        )
    if fields_of(reply).get("search_number_of_indexes", "0") != "0":
        report.problem("the source has search indexes, and Quorate does not support RediSearch")


def _check_format(source: Source, report: CheckReport) -> None:
    product, _, version = source.name.partition(" ")
    if tuple(map(int, re.findall(r"\d+", version)[:2])) > _NEWEST[product]:
        report.gap(
            f"the snapshot format: {source.name} is newer than this release of Quorate, so try "
            "importing an .rdb file into a trial cluster"
        )


def _check_libraries(source: Source, level: int, report: CheckReport) -> Iterator[bytes]:
    if not source.has_pexpiretime:  # functions also came with Redis 7
        return
    try:
        libraries = source.libraries()
    except ImportFailedError as error:
        report.gap(f"function libraries: {error}")
        return
    scratch = Scratch(level)
    for code in libraries:
        if reason := scratch.run([b"FUNCTION", b"LOAD", code]):
            first_line = code.partition(b"\n")[0]
            report.unsupported(f"the library that begins with {quoted(first_line)}", reason)
        else:
            yield code


def _check_replication(source: Source, report: CheckReport) -> None:
    """Finds out whether the import may replicate, without making the source fork."""
    user = source.access.username or b"default"
    # Without its arguments, `PSYNC` is rejected before it runs.
    probe, sentinels = source.call([[b"PSYNC"], [b"PUBSUB", b"NUMSUB", b"__sentinel__:hello"]])
    if isinstance(sentinels, list) and sentinels[1]:
        report.note("Sentinel monitors the source, so you cannot use --pause-source")
    if "wrong number of arguments" not in str(probe):
        report.problem(
            "the source does not offer PSYNC, so the import cannot follow it: stop the writers, "
            "and import an .rdb file instead"
        )
        return
    denied = []
    for command in map(bytes.split, _IMPORT_COMMANDS):
        (reply,) = source.call([[b"ACL", b"DRYRUN", user, *command]])
        if isinstance(reply, Exception):
            report.gap(f"the permission to replicate: {denial('acl|dryrun', reply)}")
            return
        if "permissions" in str(reply):
            denied.append("~*" if "to access" in str(reply) else f"+{command[0].decode().lower()}")
    if denied:
        report.problem(f"to import, the source's user {quoted(user)} needs {' '.join(denied)}")
    else:
        report.ok("the source lets the import connect as a replica")
