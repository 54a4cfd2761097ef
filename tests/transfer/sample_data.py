"""Fills Redis or Quorate with keys of all types, at the edges of the encodings of RDB."""

import random

LATER_MS = 4_102_444_800_123
DATABASES = (0, 3, 15)
LIBRARY = b"#!lua name=greetings\nredis.register_function('hello', function() return 'h\xe9' end)"

NUMBERS = [
    b"%d" % (sign * 2**bits + step)
    for bits in (0, 4, 7, 12, 15, 23, 31, 63)
    for sign in (1, -1)
    for step in (-1, 0)
]
TEXTS = [b"", b"007", b"-0", b"+1", b"1.10", "żółć\n\u2028".encode(), bytes(range(256))[200:]]
SCORES = ["-inf", "inf", "0", "-7", "0.1", "1e308", "5e-324", "9007199254740993", "-1.5e-7"]


def fill(execute, *, has_field_deadlines=True):
    noise = random.Random(1).randbytes
    # With its header, one of 16,378 bytes is the entry whose size a listpack writes in its own way.
    lengths = (63, 64, 125, 126, 253, 254, 4095, 4096, 16_377, 16_378, 16_379, 16_384, 70_000)
    long = [noise(length) for length in lengths]
    many = [b"member %d" % number for number in range(2500)]
    for number, value in enumerate([*NUMBERS, *TEXTS, *long, b"squeeze " * 20_000]):
        execute("SET", b"string %d" % number, value)
    for key in (b"", b"12345", b"\xff\x00\r\n", b"k" * 300):
        execute("SET", key, key, "PXAT", LATER_MS)
    execute("SETBIT", "bitmap", 1000, 1)
    execute("PFADD", "visitors", "a", "b")
    sizes = {"small": NUMBERS + TEXTS, "long": long, "many": many, "numbers": NUMBERS[:-4]}
    sizes |= {"16 bits": [b"-300", b"5"], "32 bits": [b"-70000", b"5"]}
    for name, members in sizes.items():
        execute("RPUSH", f"list {name}", *members, *members[:2])
        execute("SADD", f"set {name}", *members)
        scores = SCORES * len(members)
        execute("ZADD", f"zset {name}", *_flat(zip(scores, members, strict=False)))
        execute("HSET", f"hash {name}", *_flat(zip(members, reversed(members), strict=True)))
        if has_field_deadlines:
            key = f"expiring {name}"
            execute("HSET", key, *_flat(zip(members, members, strict=True)))
            execute("HPEXPIREAT", key, LATER_MS, "FIELDS", 1, members[0])
            execute("HPEXPIREAT", key, LATER_MS + 2**33, "FIELDS", 1, members[-1])
    add_streams(execute, long)
    for key in ("stream many", "list many", "set small", "zset many", "hash many"):
        execute("PEXPIREAT", key, LATER_MS + 1)
    for database in DATABASES[1:]:
        execute("SELECT", database)
        execute("RPUSH", "list small", database)
    execute("SELECT", 0)
    execute("FUNCTION", "LOAD", LIBRARY)


def add_streams(execute, long_values=()):
    for number, value in enumerate([*NUMBERS, *TEXTS, *long_values], 1):
        fields = ("usual", value) if number % 3 else (value, "x", value, "again")
        execute("XADD", "stream small", f"{number**11}-{2**64 - number}", *fields)
    for number in range(1, 1201):
        execute("XADD", "stream many", f"{number // 3 + 1}-{number % 3}", "n", number)
    execute("XGROUP", "CREATE", "stream many", "workers", 0)
    execute("XGROUP", "CREATE", "stream many", b"\xff", "77-7")
    execute("XGROUP", "CREATECONSUMER", "stream many", "workers", "idle")
    for consumer, count in (("bob", 5), ("ann", 1100), ("", 5)):
        group = ("GROUP", "workers", consumer)
        execute("XREADGROUP", *group, "COUNT", count, "STREAMS", "stream many", ">")
    execute("XCLAIM", "stream many", "workers", "bob", 0, "9-0", "TIME", 12345, "RETRYCOUNT", 300)
    execute("XDEL", "stream many", "9-1", "401-0")  # one of them stays pending
    execute("XTRIM", "stream many", "MINID", 2)
    execute("XGROUP", "CREATE", "stream never used", "group", "$", "MKSTREAM")
    execute("XADD", "stream emptied", "MAXLEN", 0, "5-5", "a", "b")


def _flat(pairs):
    return [word for pair in pairs for word in pair]
