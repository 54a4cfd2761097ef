"""RDB made by hand: what no server that the tests run writes, and small samples of the rest."""

import struct

from tests.transfer.contents import Key


def crc64(data):
    """The simple twin of the library: CRC-64/Jones, a bit at a time."""
    crc = 0
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x95AC9329AC4BC9B5 if crc & 1 else 0)
    return crc


def checked(data):
    return data + crc64(data).to_bytes(8, "little")


def file(*items, header=b"REDIS0014"):
    return checked(header + b"".join(items) + b"\xff")


def length(number):
    if number < 64:
        return bytes([number])
    return (0x4000 | number).to_bytes(2) if number < 2**14 else b"\x81" + number.to_bytes(8)


def string(data):
    return length(len(data)) + data


def strings(*items):
    return b"".join(map(string, items))


def auxiliary(name, value):
    return b"\xfa" + strings(name, value)


def time(ms):
    return struct.pack("<q", ms)


def listpack(*entries):
    """Takes entries below 128 bytes with their encodings."""
    body = b"".join(entry + bytes([len(entry)]) for entry in entries) + b"\xff"
    return string(struct.pack("<IH", 6 + len(body), len(entries)) + body)


def ziplist(*entries):
    """Takes entries with their encodings."""
    body, before, tail = b"", 0, 10
    for entry in entries:
        whole = (bytes([before]) if before < 254 else b"\xfe" + struct.pack("<I", before)) + entry
        tail, body, before = 10 + len(body), body + whole, len(whole)
    return string(struct.pack("<IIH", 11 + len(body), tail, len(entries)) + body + b"\xff")


AT_MS = 4_102_444_800_000
LONG = b"x" * 300
ID = struct.pack(">QQ", 5, 5)
MODULE_ID = length(0x45E25238DF912C03)
MODULE_ITEMS = b"\x01\x05\x02\x40\xff\x03" + bytes(4) + b"\x04" + bytes(8) + b"\x05\xc0\x01\x00"
EXPIRING = Key("hash", {b"a": (b"1", AT_MS), b"b": (b"2", None)})
PACKED_EXPIRING = listpack(b"\x81a", b"\x01", b"\xf4" + time(AT_MS), b"\x81b", b"\x02", b"\x00")
NODES = (
    b"\x01"
    + string(ID)
    + listpack(
        *(b"\x02", b"\x01", b"\x01", b"\x81f", b"\x00"),
        *(b"\x03", b"\x00", b"\x00", b"\x84gone", b"\x04"),
        *(b"\x02", b"\x00", b"\x01", b"\x81v", b"\x04"),
        *(b"\x00", b"\x02", b"\xdf\xff", b"\x01", b"\x81g", b"\x07", b"\x06"),
    )
    + b"\x02\x09\x00"
)
"""With the length and the last id."""
HISTORY = b"\x05\x06\x05\x05\x03"
PENDING = b"\x01" + ID + time(1) + b"\x04"
GROUP = b"\x01\x01g\x05\x05\x01" + PENDING
CONSUMER = b"\x01\x01c" + time(3) + time(2) + b"\x01" + ID
STREAM = {
    ("entry", b"5-6"): [b"f", b"v"],
    ("entry", b"7-4"): [b"g", b"7"],
    ("history",): (b"9-0", 3, b"5-5"),
    ("group", b"g"): (b"5-5", 1),
}
OWNED = {("consumer", b"g", b"c"): (3, 2), ("pending", b"g", b"5-5"): (b"c", 4, 1)}
RELEASED = {("consumer", b"g", b""): (0, -1), ("pending", b"g", b"5-5"): (b"", 4, 1)}
OF_5_0 = {
    ("history",): (b"9-0", 2, b"0-0"),
    ("group", b"g"): (b"5-5", 0),
    ("consumer", b"g", b"c"): (3, 3),
}
PRODUCERS = bytes(2) + b"\x01\x01p\x01\x01i" + bytes(4)

VALUES = {
    "compressed": (0, b"\xc3\x05\x0a\x00a\xe0\x00\x00", Key("string", b"a" * 10)),
    "linked list": (1, b"\x03\x01a\xc1\x00\x80\x00", Key("list", [b"a", b"-32768", b""])),
    "scores as text": (
        3,
        b"\x03\x01a\x040.25\x01b\xfe\x01c\xff",
        Key("zset", {b"a": 0.25, b"b": float("inf"), b"c": float("-inf")}),
    ),
    "binary scores": (5, b"\x01\x01a" + struct.pack("<d", 0.1), Key("zset", {b"a": 0.1})),
    "module": (7, MODULE_ID + MODULE_ITEMS, Key("ReJSON-RL")),
    "zipmap": (
        9,
        string(b"\x02\x03foo\x02\x01hi?\x01k\xfe\x2c\x01\x00\x00\x00" + LONG + b"\xff"),
        Key("hash", {b"foo": (b"hi", None), b"k": (LONG, None)}),
    ),
    "strings in a ziplist": (
        10,
        ziplist(b"\x00", b"\x41\x2c" + LONG, b"\x80\x00\x00\x00\x02ab", b"\x01z"),
        Key("list", [b"", LONG, b"ab", b"z"]),
    ),
    "numbers in a ziplist": (
        10,
        ziplist(
            *(b"\xf1", b"\xfd", b"\xfe\x80", b"\xc0\xff\x7f", b"\xf0\x00\x00\x80"),
            *(b"\xd0\xfe\xff\xff\xff", b"\xe0" + time(-(2**63))),
        ),
        Key("list", [b"%d" % each for each in (0, 12, -128, 32767, -(2**23), -2, -(2**63))]),
    ),
    "intset": (11, string(struct.pack("<IIhh", 2, 2, -1, 7)), Key("set", {b"-1", b"7"})),
    "scores in a ziplist": (
        12,
        ziplist(b"\x01a", b"\xf2", b"\x01b", b"\x03inf"),
        Key("zset", {b"a": 1.0, b"b": float("inf")}),
    ),
    "hash in a ziplist": (13, ziplist(b"\x01a", b"\xf2"), Key("hash", {b"a": (b"1", None)})),
    "quicklist of ziplists": (
        14,
        b"\x02" + ziplist(b"\x01a", b"\x01b") + ziplist(b"\x01c"),
        Key("list", [b"a", b"b", b"c"]),
    ),
    "stream of 5.0": (
        15,
        NODES + b"\x01\x01g\x05\x05" + PENDING + b"\x01\x01c" + time(3) + b"\x01" + ID,
        Key("stream", STREAM | OWNED | OF_5_0),
    ),
    "stream of 7.2": (21, NODES + HISTORY + GROUP + CONSUMER, Key("stream", STREAM | OWNED)),
    "quicklist of listpacks": (
        18,
        b"\x02\x02" + listpack(b"\xdf\xff", b"\xe0\x01a", b"\xf0\x01\0\0\0b") + b"\x01\x01c",
        Key("list", [b"-1", b"a", b"b", b"c"]),
    ),
    "deadlines of a candidate": (
        22,
        b"\x02" + length(AT_MS) + strings(b"a", b"1") + b"\x00" + strings(b"b", b"2"),
        EXPIRING,
    ),
    "packed deadlines of a candidate": (23, PACKED_EXPIRING, EXPIRING),
    "deadlines": (
        24,
        time(AT_MS) + b"\x02\x01" + strings(b"a", b"1") + b"\x00" + strings(b"b", b"2"),
        EXPIRING,
    ),
    "packed deadlines": (25, time(AT_MS) + PACKED_EXPIRING, EXPIRING),
    "stream of 8.6": (
        26,
        NODES + HISTORY + GROUP + CONSUMER + PRODUCERS,
        Key("stream", STREAM | OWNED),
    ),
    "stream of 8.8": (
        27,
        NODES + HISTORY + GROUP + b"\x00\x01" + ID + PRODUCERS,
        Key("stream", STREAM | RELEASED),
    ),
    "array": (28, b"\x02\x01\x05\x00\x00\x01a\x09\x01" + bytes(8), Key("array")),
}
"""The number of a type, a value of it, and what that means."""


def item(code, value, key=b"k"):
    return bytes([code]) + string(key) + value
