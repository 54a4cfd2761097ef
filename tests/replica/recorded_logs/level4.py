"""How the log of level 4 was recorded: `python -m tests.replica.recorded_logs.level4`.

It has the changes of users, and the categories and rights on keys of every command up to level 4.
See `level2` on recording it anew.
"""

from tests.replica.recorded_logs.level2 import DATE_MS
from tests.replica.recorded_logs.log import SETTINGS, Recorder, execute_commands, use_sessions

from quorate.codec.batch import OpenSession
from quorate.kv.acl.user_changes import DeleteUsers, SetAdmin, SetUser, prepare_rules
from quorate.kv.acl.users import hash_password
from quorate.kv.catalogue import COMMANDS
from quorate.kv.definitions.access import CATEGORIES
from quorate.kv.formats.entries import LoggedCommand, LoggedTransaction, Watched, encode_request
from quorate.kv.machine import KeyValueMachine
from quorate.raft.entry import EntryKind
from quorate.replica.records import LevelChange
from quorate.replica.replicated_state import ReplicatedState, encode_level
from quorate.replica.sessions import SessionTable

APP = "1"
"""The id of the first user."""

RULES = r"""
on >one >two
<one
<one
#short
nopass off skip-sanitize-payload
resetpass sanitize-payload +@string ~a
%R~b
%W~b &news &*
&more
resetchannels resetkeys ~[^b]* -set
+set|a +later +later|sub
+@none
allkeys ~a
resetkeys (+set ~?) (+copy %R~\a %W~*b)
(on)
clearselectors allcommands
%X~a
reset
"""
TRIED = ("SET a 1", "SET b 1", "SET b 2 GET", "INCR b", "COPY a b")
WITH_OPTIONS = (
    *("SET a 1 GET", "SET a 1 IFEQ 1", "SET a 1 NX", "MSET a 1 b 2", "BITOP OR a b c", "DEL a b"),
    *("BITFIELD a GET u8 0", "BITFIELD a SET u8 0 1", "OBJECT ENCODING a", "MEMORY USAGE a"),
)


def execute(log, write):
    log.execute(str(write)[:100], encode_request(write))


def set_user(log, rules, name=b"app", by="0"):
    execute(log, SetUser(by, name, prepare_rules(rules.encode().split())))


def try_writes(log, user):
    calls = [(0, line.encode().split()) for line in TRIED]
    for _, words in calls:
        execute(log, LoggedCommand(0, user, words))
    execute(log, LoggedTransaction(user, [], calls))
    execute(log, LoggedTransaction(user, [Watched(0, b"c", len(log.steps), False)], []))


def change_rules(log):
    for rules in RULES.strip().splitlines():
        set_user(log, rules)
        try_writes(log, APP)
    set_user(log, "+@all", by=APP)
    set_user(log, "", name=b"a b")
    log.execute("an id that is not UTF-8", b"\x93\x08\xa1\xff\x90")
    for letter in "xy":  # the second exceeds the size of a user
        set_user(log, "~" + letter * 5000)


def check_every_command(log):
    """The watched key has changed, so a transaction is checked and never executed."""
    calls = [line.encode().split() for line in WITH_OPTIONS] + [
        [name, b"a", b"b", b"c", b"d"][: abs(command.syntax.arity)]
        for name, command in sorted(COMMANDS.items())
        if command.level <= 4
    ]
    watched = [Watched(0, b"watched", 0, True)]
    writes = [encode_request(LoggedTransaction(APP, watched, [(0, words)])) for words in calls]
    for rules in (
        *(f"~* +@all -@{category}" for category in CATEGORIES),
        *(f"+@all ~[^{key}]* {rule}" for key in "abc" for rule in ("", f"%R~{key}", f"%W~{key}")),
    ):
        set_user(log, f"reset {rules}")
        log.execute(f"every command with {rules}", *writes)


def own_sessions(log):
    session = log.operate("a user's session", OpenSession(-1))
    write = encode_request(LoggedCommand(0, APP, [b"INCR", b"n"]))
    for owner in (0, -2, -1, -1):
        log.write(f"a write of owner {owner}", session, 2, write, owner=owner)
    log.write("a fence", session, 3, b"", acked=3, owner=-1)


def delete_users(log):
    execute(log, DeleteUsers("0", [b"app", b"default"]))
    execute(log, DeleteUsers("0", [b"app", b"app", b"none"]))
    set_user(log, "+@all -acl|deluser ~*")
    execute(log, DeleteUsers("2", [b"app"]))
    for user in (APP, "2", "none"):
        try_writes(log, user)


def change_default(log):
    set_user(log, "-append resetkeys ~a", name=b"default", by="")
    execute_commands(log)
    for password, resets in ((b"first", False), (b"second", False), (b"third", True)):
        execute(log, SetAdmin(hash_password(password), resets))
        try_writes(log, "")
        try_writes(log, "0")
    execute_commands(log)
    set_user(log, "nopass", name=b"default")


if __name__ == "__main__":
    for name, (max_value_bytes, limits) in SETTINGS.items():
        machine, sessions = KeyValueMachine(max_value_bytes), SessionTable(limits)
        log = Recorder(ReplicatedState(machine, sessions, latest_level=4))
        log.append("level 3", EntryKind.LEVEL, encode_level(LevelChange(3, DATE_MS)))
        set_user(log, "on")
        try_writes(log, APP)
        log.append("level 4", EntryKind.LEVEL, encode_level(LevelChange(4, DATE_MS)))
        change_rules(log)
        if name == "default":  # a session with small limits takes only a few writes at a time
            check_every_command(log)
        own_sessions(log)
        delete_users(log)
        change_default(log)
        use_sessions(log)
        log.save(4, name)
