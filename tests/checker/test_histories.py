"""Histories that are known to be linearizable or not, drawn as time lines."""

import pytest
from tests.checker.histories import drawn

from quorate.checker import Operation, Outcome, check

GOOD = {
    "nothing happened": "",
    "one after another": """
        A: [put a] [get a] [append b] [get ab] [delete] [get -]
    """,
    "a missing key reads as missing, or as empty": """
        A: [get -] [get ]
    """,
    "an empty value reads as empty": """
        A: [put ] [get ]
    """,
    "an append to a missing key is a put": """
        A: [append a] [get a]
    """,
    # Herlihy and Wing 1990, figure 1, for a register: overlapping operations in either order.
    "a read beside a write sees it": """
        A: [put a      ]
        B:   [get a]
    """,
    "a read beside a write does not see it": """
        A: [put a      ]
        B:   [get -]
    """,
    "of two reads beside a write, one sees it": """
        A: [put a             ]
        B:    [get a     ]
        C:    [get -   ]
    """,
    "concurrent writes in any order": """
        A: [put a           ]
        B:   [put b      ]
        C:     [put c         ]
        D:                      [get b]
    """,
    "concurrent appends in the order of a later read": """
        A: [append a   ]
        B: [append b   ]
        C: [append c   ]
        D:              [get bca]
    """,
    "a pending write that took effect": """
        A: [put a ...
        B:            [get a] [get a]
    """,
    "a pending write that never took effect": """
        A: [put a ...
        B:            [get -] [get -]
    """,
    "a pending write that took effect late": """
        A: [put a ...
        B:            [get -] [put b] [get b] [get a]
    """,
    "a pending read is ignored": """
        A: [get a ...
        B:    [put b] [get b]
    """,
    "a pending append that took effect between two reads": """
        A: [append a] [append b ...
        B:              [get a]  [append c] [get acb]
    """,
    "an operation that returns at the instant of a call is concurrent": """
        A: [put a]
        B:       [get -]
    """,
    "an unseen write that was overwritten": """
        A: [put a  ]
        B:  [put b]
        C:          [get b]
    """,
    # An optional write that is needed just before its return, after something called late.
    "a write that could have been overwritten but was not": """
        A: [delete  ]
        B:    [append b        ]
        C:                [append a ...
        D:   [get ]               [get ab]
    """,
    "of two equal appends, the one that returns later took effect": """
        A: [append a               ]
        B:  [put p]
        C:           [append a          ]
        D:             [get pa]
        E:                                [get pa]
    """,
    "an append after a pending put of the same value": """
        A:     [put a ...
        B:   [append a   ]
        C: [get aa  ]
    """,
    "a value that comes back after a delete": """
        A: [append a] [get a] [delete] [append a] [get a]
    """,
    "an unread empty put before an append with a length": """
        A: [append aa]
        B:             [append b =1]
        C:             [put            ]
    """,
    "lengths and counts": """
        A: [append ab =2] [append c =3] [delete =1] [delete =0]
    """,
    "lengths that decide the order": """
        A: [append a =3     ]
        B: [append bc =2    ]
        C:                    [get bca]
    """,
}

BAD = {
    "a read of a value that was never written": ("A: [put a] [get b]", "get"),
    "an acknowledged write is lost": ("A: [put a] [get -]", "get"),
    "a stale read": (
        """
        A: [put a] [put b]
        B:                  [get a]
        """,
        "get",
    ),
    "a lost update": (
        """
        A: [append a   ]
        B: [append b   ]
        C:              [get b]
        """,
        "get",
    ),
    "a doubled append": ("A: [append a] [get aa]", "get"),
    "an append that is applied again later": (
        "A: [append a] [append b] [get ab] [get aba]",
        "get",
    ),
    "appends in the wrong order": ("A: [append a] [append b] [get ba]", "get"),
    "two reads that see two appends in different orders": (
        """
        A: [append a                 ]
        B: [append b                 ]
        C:           [get ab]
        D:           [get ba]
        """,
        "get",
    ),
    # Read inversion: what the first read saw is forgotten by the second.
    "a read of a write in flight, and then not": (
        """
        A: [put a                 ]
        B:    [get a] [get -]
        """,
        "get",
    ),
    "a read of a pending write, and then not": (
        """
        A: [put a ...
        B:     [get a] [get -]
        """,
        "get",
    ),
    "a pending write that takes effect twice": (
        """
        A: [put a ...
        B:     [get a] [put b] [get b] [get a]
        """,
        "get",
    ),
    "a pending write that takes effect before its call": (
        """
        A:          [put a ...
        B: [get a]
        """,
        "get",
    ),
    "a deleted key is back": ("A: [put a] [delete] [get a]", "get"),
    "an empty value that reads as a missing key": ("A: [put ] [get -]", "get"),
    "a wrong length": ("A: [append a =1] [append b =3]", "append"),
    "a wrong count": ("A: [delete =1]", "delete"),
    "lengths that contradict each other": (
        """
        A: [append a =1     ]
        B: [append b =1     ]
        """,
        "append",
    ),
}


@pytest.mark.long
@pytest.mark.parametrize("picture", GOOD.values(), ids=GOOD)
def test_good_history_is_linearizable(picture):
    verdict = check(drawn(picture))
    assert verdict.outcome is Outcome.OK
    assert verdict.worst is None


@pytest.mark.parametrize(("picture", "blocked"), BAD.values(), ids=BAD)
def test_bad_history_is_illegal(picture, blocked):
    verdict = check(drawn(picture))
    assert verdict.outcome is Outcome.ILLEGAL
    assert verdict.worst.blocked.kind == blocked


def test_verdict_shows_the_break():
    history = drawn("""
        A: [put a] [append b] [get b ] [get ab]
        B:    [get a]                            [append c] [get a]
    """)
    worst = check(history).worst
    assert worst.blocked == history[2]
    assert worst.linearization == (history[0], history[4], history[1])


def test_later_write_does_not_explain_read():
    history = drawn("""
        A: [put a] [put b] [put c  ]
        B:                   [get a    ]
    """)
    worst = check(history).worst
    assert worst.blocked == history[3]
    assert worst.linearization == tuple(history[:3])


def test_keys_are_checked_separately():
    def on(key, picture):
        return [
            Operation(
                client=o.client,
                kind=o.kind,
                key=key,
                argument=o.argument,
                result=o.result,
                called=o.called,
                returned=o.returned,
            )
            for o in drawn(picture)
        ]

    late, early = "A: [put a] [get a] [get b]", "A: [get b]"
    good = on(b"1", "A: [put a] [get a]")
    verdict = check([*good, *on(b"2", late), *on(b"3", early)])
    assert [k.outcome.value for k in verdict.keys] == ["ok", "illegal", "illegal"]
    assert verdict.worst.key == b"3"
    assert check(good).outcome is Outcome.OK
