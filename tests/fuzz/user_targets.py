"""Targets for users: rules, logins, changes as entries of the log, and the copy on the disk."""

from functools import cache

import msgspec
from tests.fuzz.choices import Choices
from tests.fuzz.drawn_calls import draw_call, first_calls
from tests.fuzz.node_targets import check_is_served
from tests.fuzz.wire_targets import pieces_of
from tests.kv.server import Server
from tests.node.memory_cluster import SECOND, Cluster

from quorate.codec import crc32c
from quorate.codec.errors import DecodeError
from quorate.kv.acl.user_changes import DeleteUsers, SetAdmin, SetUser, apply_change, prepare_rules
from quorate.kv.acl.users import FIRST_USERS, hash_password
from quorate.kv.catalogue import COMMANDS
from quorate.kv.definitions.access import READ_ALL, WRITE
from quorate.kv.formats.entries import (
    LoggedCommand,
    LoggedTransaction,
    decode_reply,
    encode_request,
)
from quorate.kv.machine import KeyValueMachine
from quorate.protocol.levels import Since
from quorate.protocol.replies import ErrorReply
from quorate.simulator.machines.memory_disk import MemoryDisk
from quorate.storage.users_file import FILE_NAME, load_users, save_users
from quorate.wire.resp_client import encode_command

RULES = (
    b"on >pw ~app:* %R~[a-c]?\\* &news +@all -@dangerous +client|kill ",
    b"off nopass (+set +select|0 %W~*k*) allkeys -@all +get ",
    b"reset #%b <pw clearselectors allchannels " % hash_password(b"pw"),
)
LOGINS = (
    b"AUTH wrong\r\nSET k v\r\nGET hidden\r\n",
    encode_command("HELLO", 3, "AUTH", "app", "pw", "SETNAME", "me") + b"MGET app:k hidden\r\n",
    b"AUTH app pw\r\nMULTI\r\nAUTH default x\r\nGET app:k\r\nEXEC\r\nRESET\r\nDEL hidden\r\n",
    b"AUTH app pw\r\nQUORATE.SESSION\r\nONCE 9 1 1 DEL hidden\r\nQUORATE.EXEC 0 2 GET hidden\r\n",
    b"AUTH app pw\r\nCOPY hidden app:k\r\nGET app:k\r\nACL SETUSER app ~*\r\n",
)
_OF_ALL_KEYS = {"dbsize", "flushall", "flushdb", "keys", "randomkey", "scan", "swapdb"}
_WITH_KEYS = [
    each for each in COMMANDS.values() if each.name not in _OF_ALL_KEYS and not each.is_scripting
]
_PASSWORD = b"no fuzzer finds this by its hash"
_HIDDEN = b"a value that only the administrator may read"


def _execute(cluster, client, *words):
    client.send(*words)
    cluster.settle()
    (reply,) = client.take_replies()
    return reply


def rules(data: bytes) -> None:
    """Any rules are refused as a whole, or make a user that can be shown and checked."""
    cluster = Cluster(1)
    admin = cluster.run_until_led().connect()
    is_accepted = _execute(cluster, admin, "ACL", "SETUSER", "u", *data.split(b" ")) == b"OK"
    assert len(_execute(cluster, admin, "ACL", "LIST")) == 1 + is_accepted
    _execute(cluster, admin, "ACL", "SETUSER", "u", "+copy")
    assert isinstance(_execute(cluster, admin, "ACL", "DRYRUN", "u", "COPY", "app:k", data), bytes)
    assert all(line.isprintable() for line in cluster.leader.audit)


def logins(data: bytes) -> None:
    """Without the administrator's password, no input reads or changes its key, or the users."""
    cluster = Cluster(1, admin_password=_PASSWORD)
    server = cluster.run_until_led()
    admin, other = server.connect("admin:1"), server.connect("other:1")
    _execute(cluster, admin, "AUTH", _PASSWORD)
    _execute(cluster, admin, "SET", "hidden", _HIDDEN)
    _execute(cluster, admin, *b"ACL SETUSER app on >pw ~app:* +@all -@dangerous".split())
    users = _execute(cluster, admin, "ACL", "LIST")
    other.send_raw(*pieces_of(data))
    cluster.run(5 * SECOND)
    assert _HIDDEN not in other.take()
    assert _execute(cluster, admin, "GET", "hidden") == _HIDDEN
    assert _execute(cluster, admin, "ACL", "LIST") == users
    assert isinstance(_execute(cluster, admin, "ACL", "LOG"), list)
    check_is_served(cluster, admin)


def user_changes(data: bytes) -> None:
    """Any entry has a reply, changes no user if it fails, and leaves a state for a snapshot."""
    choices, machine, copy = Choices(data), KeyValueMachine(), KeyValueMachine()
    for index in range(1, 9):
        machine.enter(index=index, date_ms=0, level=Since.USERS)
        before, write = machine.users, encode_request(_some_write(choices))
        reply = decode_reply(machine.apply(choices.edited(write) if choices.below(3) else write))
        assert machine.users is before or not isinstance(reply, ErrorReply)
    copy.enter(index=8, date_ms=0, level=Since.USERS)
    for section in filter(None, machine.snapshot()):
        copy.restore(section)
    assert copy.digest() == machine.digest()


def _some_write(choices: Choices) -> msgspec.Struct:
    user, name = choices.pick(("0", "", "1", "x")), choices.pick((b"app", b"default", b"\xff", b""))
    valid = choices.pick(RULES)
    words = [b"SET", b"app:k", b"v", b"GET"][: choices.below(5)]
    return choices.pick(
        (
            SetUser(user, name, prepare_rules(valid.split())),
            SetUser(user, name, choices.edited(valid).split(b" ")),
            DeleteUsers(user, [name]),
            SetAdmin(name, resets=bool(user)),
            LoggedCommand(0, user, words),
            LoggedTransaction(user, [], [(0, words)]),
        )
    )


@cache
def _keys_of_each_type() -> tuple[Server, list[bytes], list[bytes]]:
    """Returns a server, its keys, and its snapshot."""
    server = Server()
    for words in first_calls():
        if words[1].endswith((b":2", b":32")):
            server.write(*words)
    return server, server.read("KEYS", "*"), [*server.machine.snapshot()]


def key_rights(data: bytes) -> None:
    """A call changes only keys for which it needs the right to write, and reads no unnamed key."""
    choices, (first, keys, sections) = Choices(data), _keys_of_each_type()
    command = choices.pick(_WITH_KEYS)
    words = draw_call(choices, command, first.now_ms)
    used = command.used_keys(words)
    server, twin = first.restored(sections), first.restored(sections)
    unnamed = set(keys).difference(key for key, _ in used)
    reads_all = any(rights == READ_ALL for _, rights in used)
    server.write("DEL", "none")  # so that both draw the same random numbers
    twin.write("DEL", "none", *(() if reads_all else unnamed))
    reply, of_twin = (each.transact(words) for each in (server, twin))
    assert reply == of_twin, words
    written = {key for key, rights in used if rights & WRITE}
    for key in {*keys, *server.read("KEYS", "*")} - written:
        assert _content(server, key) == _content(first, key), words


def _content(server: Server, key: bytes) -> list[object]:
    """Returns deadline and value of a key. The reads of other types give errors."""
    reads = ("PEXPIRETIME", "GET", "LRANGE 0 -1", "HGETALL", "SMEMBERS", "ZRANGE 0 -1 WITHSCORES")
    return [server.read(name, key, *rest) for name, *rest in map(str.split, reads)]


def users_file(data: bytes) -> None:
    """Damage is noticed. With a checksum that fits it, the file is refused or can be used."""
    choices, disk = Choices(data), MemoryDisk()
    change = SetUser("", b"app", prepare_rules(choices.pick(RULES).split()))
    users, _ = apply_change(FIRST_USERS, change)
    save_users(disk, users)
    is_sealed = choices.below(2)
    content = choices.edited(disk.open(FILE_NAME).read_all())
    if is_sealed:
        content = crc32c.value(content[4:]).to_bytes(4) + content[4:]
    disk.remove(FILE_NAME)
    disk.create(FILE_NAME).write_at(0, content)
    try:
        loaded = load_users(disk)
    except DecodeError:
        return
    assert loaded is not None
    assert is_sealed or loaded == users
    loaded.authenticate(b"app", b"pw")
    for user in loaded.by_id.values():
        for selector in user.selectors:
            selector.allows_command("get", ["read"], b"")
            selector.allows_key(b"app:k", 0)
