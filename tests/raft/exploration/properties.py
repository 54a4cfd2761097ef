"""Raft's safety properties (Figure 3 of the paper), checked in each state of the exploration.

Those that concern a single server, such as Leader Append-Only, are in `server`.
"""

from itertools import combinations
from typing import NamedTuple

from quorate.raft.entry import Entry

NODES = (1, 2, 3)


class History(NamedTuple):
    """What has happened so far, even if the servers have forgotten it."""

    leaders: frozenset[tuple[int, int]] = frozenset()
    """Each term that had a leader, and that leader."""
    committed: tuple[Entry, ...] = ()
    commit_terms: tuple[int, ...] = ()
    """The term in which each entry was committed."""


def check(history, servers):
    """Checks the `Facts` of all servers, which are given by id. Returns the new history."""
    leaders, committed, commit_terms = history
    for node, server in servers.items():
        if server.is_leader:
            leaders |= {(server.term, node)}
        if new := server.log[len(committed) : server.commit_index]:
            committed, commit_terms = committed + new, commit_terms + (server.term,) * len(new)
            stored = [starts_with(servers[each].durable_log, committed) for each in server.voters]
            assert is_majority(stored), "a majority has stored what is committed"

    assert len(dict(leaders)) == len(leaders), "Election Safety"
    for one, other in combinations(servers.values(), 2):
        for index, (mine, theirs) in enumerate(zip(one.log, other.log, strict=False), start=1):
            assert mine.term != theirs.term or one.log[:index] == other.log[:index], "Log Matching"
    for server in servers.values():
        assert starts_with(committed, server.log[: server.commit_index]), "State Machine Safety"
        assert starts_with(committed, server.applied), "State Machine Safety"
        assert server.voters == voters_of(server.log), "the latest configuration applies"
        if server.is_leader:
            earlier = sum(term <= server.term for term in commit_terms)
            assert starts_with(server.log, committed[:earlier]), "Leader Completeness"
            check_followers(server, servers)
        if could_win_after_power_failure(server, servers):
            assert starts_with(server.durable_log, committed), "no election can undo a commit"
    return History(leaders, committed, commit_terms)


def check_followers(leader, servers):
    for node, match_index in leader.match_indexes:
        follower = servers[node]
        if follower.term == leader.term:
            for log in (follower.log, follower.durable_log):
                assert starts_with(log, leader.log[:match_index]), "acknowledged entries are kept"


def could_win_after_power_failure(candidate, servers):
    """Whether a majority would vote for a server if all servers restarted now (§5.4.1).

    This looks ahead, so it finds a lost entry without spending the bounds on crashes and elections.
    """
    log = candidate.durable_log
    return is_majority([end(servers[each].durable_log) <= end(log) for each in voters_of(log)])


def starts_with(log, prefix):
    return log[: len(prefix)] == prefix


def end(log):
    return (log[-1].term if log else 0), len(log)


def voters_of(log):
    changes = [entry.configuration for entry in log if entry.configuration is not None]
    return changes[-1].voter_ids if changes else NODES


def is_majority(answers):
    return 2 * sum(answers) > len(answers)
