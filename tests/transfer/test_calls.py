"""A trial finds the arguments that a node rejects, and no error that depends on the data."""

from itertools import product

import pytest

from quorate.kv.errors import RefusedError
from quorate.transfer import calls
from quorate.transfer.calls import PARSED_BY_SYNTAX, Trial, simplified
from quorate.wire.announcement import LEVELS


def rejection(trial, command):
    return trial.rejection(1, command.encode().split())


def test_commands_that_need_data_are_accepted():
    trial = Trial(LEVELS.highest)
    for command in [
        "RENAME a b",
        "LSET l 5 x",
        "MOVE k 0",
        "SETBIT k 500000000 1",
        "RPUSH k a",
        "INCR k",
        "GEOSEARCHSTORE d g FROMMEMBER m BYRADIUS 1 km",
        "GEORADIUSBYMEMBER g m 1 km STORE d",
        "XGROUP CREATE s g $",
        "XGROUP SETID s g 5-0 ENTRIESREAD 9",
        "XSETID s 5-0 ENTRIESADDED 9 MAXDELETEDID 4-0",
        "XCLAIM s g c 0 5-0 TIME 9 RETRYCOUNT 1 FORCE JUSTID LASTID 5-0",
        "QUORATE.XLOAD s HISTORY 5-0 9 4-0",
        "QUORATE.XLOAD s GROUP GROUP 5-0 9",
        "QUORATE.XLOAD s CONSUMER g c 7 7 5-0 7 1",
    ]:
        assert rejection(trial, command) is None, command


@pytest.mark.parametrize(
    "command",
    [
        "MOVE k 1",
        "SETBIT k 4000000000 1",
        "BITFIELD k SET u8 0 1 NEW",
        "LINSERT l NEW a b",
        "LMOVE a b LEFT NEW",
        "LPOP l 1 NEW",
        "HPERSIST h FIELDS 1 a NEW",
        "SORT l NEW STORE d",
        "GEORADIUSBYMEMBER g m 1 km STORE d NEW",
        "GEOSEARCHSTORE d g FROMMEMBER m BYRADIUS 1 km NEW",
        "XACK s g NEW",
        "XDEL s NEW",
        "XSETID s 5-0 NEW 1",
        "XGROUP CREATE s g NEW",
    ],
)
def test_wrong_arguments_are_rejected_although_the_key_is_missing(command):
    assert rejection(Trial(LEVELS.highest), command) is not None


def test_command_of_a_later_level_is_rejected():
    assert "level 5" in str(rejection(Trial(4), "ZADD z 1 a"))


@pytest.mark.parametrize("name", sorted(PARSED_BY_SYNTAX))
def test_running_a_command_that_is_only_parsed_would_find_nothing_more(name, monkeypatch):
    monkeypatch.setattr(calls, "PARSED_BY_SYNTAX", frozenset())
    trial = Trial(LEVELS.highest)
    for count in range(5):
        for arguments in product([b"x", b"1", b"%d" % -(2**63)], repeat=count):
            try:
                (command,) = simplified([name, *arguments], 1)
            except RefusedError:
                continue
            assert trial.rejection(0, command) is None, command
