"""Planted bugs of collections."""

from itertools import count

from quorate.kv.commands.lists import basic as lists
from quorate.kv.data.database import Database
from quorate.kv.data.database_walk import DatabaseWalk
from quorate.kv.data.types.hash_value import Hash
from quorate.kv.data.types.keyed import Keyed
from quorate.kv.data.types.list_value import List
from quorate.kv.definitions.context import Context, Random


def spop_by_own_chance(patches):
    seeds = count()
    patches.setattr(Context, "random", lambda _: Random(next(seeds), 0))


def snapshot_sees_later_members(patches):
    patches.setattr(DatabaseWalk, "keep", lambda *_: None)


def snapshot_lacks_deadlines_of_fields(patches):
    patches.setattr(Hash, "walk", Keyed.walk)


def size_differs_after_restore(patches):
    restore_part = Database.restore_part

    def count_too_much(self, *part):
        restore_part(self, *part)
        self._grow(1)

    patches.setattr(Database, "restore_part", count_too_much)


def pop_leaves_an_element(patches):
    """On all nodes alike, as the next two: only the clients can notice it."""
    drop = List.drop
    patches.setattr(List, "drop", lambda self, n, **end: drop(self, n - 1, **end))


def pop_drops_another_element(patches):
    drop = List.drop
    patches.setattr(List, "drop", lambda self, n, **end: drop(self, min(n + 1, len(self)), **end))


def push_at_the_wrong_end(patches):
    push = lists._push
    patches.setattr(lists, "_push", lambda *call, is_left: push(*call, is_left=not is_left))
