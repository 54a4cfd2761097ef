"""Calls of any command of the catalogue, drawn from its syntax, and data for them to work on."""

from quorate.kv.definitions.arguments import KEYS, UNIX_TIMES

SIZES = (2, 32, 128, 140)
"""With one more member, the second is no longer packed, and the third is hashed."""
_PREFIXES = {
    "string": "text",
    "bitmap": "text",
    "list": "list",
    "hash": "hash",
    "set": "set",
    "sorted-set": "zset",
    "geo": "geo",
    "hyperloglog": "hll",
}
_NUMBERS = "1 0 2 3 -1 -2 10 31 100 200"
_USUAL = {
    name: words.encode().split()
    for names, words in {
        "db destination-db index1 index2 bit": "0 1",
        "cursor": "0 0 2147483648",
        "pattern": "* 1* # text:* hash:*->1",
        "min": "-inf 0 (1 - [1 (2",
        "max": "+inf 3 (100 + [3 (9",
        "score weight number": "1 0 -0 0.1 -2.5 1e308 inf -inf",
        "longitude latitude": "0 1 1.5 -85 85",
        "radius width height": "1 200 30000",
        "operation": "AND OR NOT GET SET u8 0",
        "subcommand": "ENCODING USAGE",
        "group consumer": "1 1 0",
        "id": "> * 0 1 2 31 200",
        "min-idle-time": "0 1 100",
        "": _NUMBERS,
    }.items()
    for name in names.split(" ")
}
_ODD = (
    *(b"", b" 1", b"\xff\0", b"nan", b"inf", b"-inf", b"1e308", b"5e-324", b"0x1p1023", b"(", b"["),
    *(b"180", b"-180", b"85.05112878", b"9" * 4400, b"x" * 1025, b"STORE", b"HYLL\1" + bytes(14)),
    *(b"%d" % number for number in (2**46, 2**62, 2**63 - 1, 2**63, 1 - 2**63, -(2**63))),
)


def first_calls():
    """Yields calls that make keys of each type and size, such as `set:32`."""
    for size in SIZES:
        for start, member in (
            ("RPUSH list", "{0}"),
            ("HSET hash", "{0} {1}"),
            ("SADD set", "{0}"),
            ("ZADD zset", "{1} {0}"),
            ("GEOADD geo", "{1} 0.{0} {0}"),
            ("PFADD hll", "{0}"),
        ):
            members = " ".join(member.format(n, n % 3) for n in range(size))
            yield f"{start}:{size} {members}".encode().split()
        yield f"SET text:{size} {size}".encode().split()


def first_stream_calls():
    """Yields calls that make streams with a group, which has read half of their entries."""
    for size in (2, 32):
        for call in (
            *(f"XADD stream:{size} {number + 1} 1 1" for number in range(size)),
            f"XGROUP CREATE stream:{size} 1 0",
            f"XREADGROUP GROUP 1 1 COUNT {size // 2} STREAMS stream:{size} >",
        ):
            yield call.encode().split()


def draw_call(choices, command, now_ms):
    """Returns the words of a call. Most are right; all have a number of words that nodes accept."""
    words = [command.name.upper().encode()]
    repeats = 1 + choices.below(3)

    def word_for(name):
        if name in KEYS and command.group == "stream" and choices.below(8) < 7:
            return b"stream:%d" % choices.pick((32, 2, 0))
        if name in KEYS or name == "argument":
            prefix = _PREFIXES.get(command.group)
            if prefix is None or choices.below(8) == 7:
                prefix = choices.pick([*_PREFIXES.values(), "hash"])
            return f"{prefix}:{choices.pick((*SIZES, 0))}".encode()
        if name in {"numkeys", "numfields"}:
            return b"%d" % repeats
        if name in UNIX_TIMES:
            return b"%d" % (now_ms // (1 if "milli" in name else 1000) + choices.below(9))
        return choices.pick(_USUAL.get(name, _USUAL[""]))

    def add(argument):
        if argument.is_optional and not choices.below(2):
            return
        words.extend(argument.token.encode().split())
        for _ in range(repeats if argument.is_multiple else 1):
            for part in [choices.pick(argument.parts)] if argument.is_choice else argument.parts:
                add(part)
            if argument.name and not argument.parts:
                words.append(word_for(argument.name))

    for argument in command.syntax.arguments:
        add(argument)
    while choices.below(3) == 2:
        at = 1 + choices.below(len(words))
        odd = choices.pick(_ODD)
        new = choices.pick(([odd], [odd], [], [choices.pick(words)], [choices.take(3)]))
        words[at : at + choices.pick((1, 1, 1, 0, 99))] = new
    arity = command.syntax.arity
    words += [b"1"] * (abs(arity) - len(words))
    return words[:arity] if arity > 0 else words
