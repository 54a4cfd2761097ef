"""How the log of level 10 was recorded: `python -m tests.replica.recorded_logs.level10`.

The logs start at level 9, and repeat its calls. The log `thresholds` adds the new rules. See
`level2` before you record them again.
"""

import random

from tests.fuzz.choices import Choices
from tests.replica.recorded_logs import level7, level8, level9
from tests.replica.recorded_logs.level7 import configure, run, run_lines
from tests.replica.recorded_logs.level8 import as_script, as_transaction, fill
from tests.replica.recorded_logs.level9 import adding
from tests.replica.recorded_logs.log import execute_commands, settings_of, use_sessions

SIZES = "1GiB 1.5g 0.0000001t +1_000kb 1Mi 1.5 1pb 999999999999999t 1234567890123456 0"


def set_sizes_and_inspect_keys(log):
    for size in SIZES.split():
        configure(log, f"maxmemory {size}")
    for policy in ("allkeys-lfu", "noeviction"):
        configure(log, f"maxmemory-policy {policy}")
        run(log, "SET k v", "OBJECT IDLETIME k", "OBJECT FREQ k", "DEL k", "OBJECT FREQ k")


def recount_old_lists(log):
    """The cluster is full and has used its reserve when the level is raised."""
    fill(log, adding("list", "ids", 2000), adding("set", "shrunk", 520), "COPY ids copy DB 3")
    run_lines(log, "EXPIRE ids 900, SREM shrunk 1..100, SADD workers a, MEMORY USAGE ids")
    level7.set_level(log, 10)
    run_lines(log, "MEMORY USAGE ids, MEMORY USAGE shrunk\ncompare")
    configure(log, "maxmemory 1gb")
    run_lines(log, "SREM shrunk 0, MEMORY USAGE shrunk\nFLUSHALL")


def pack_hashes_after_a_delay(log):
    for size in (32, 33, 60):
        run(log, "DEL h", adding("hash", "h", size), "HEXPIRE h 9 FIELDS 1 1")
        run(log, "HPERSIST h FIELDS 1 1", "MEMORY USAGE h")
        for _ in range(7):
            run(log, *["HINCRBY h count 1", "MEMORY USAGE h"] * 10)
    run(log, "FLUSHALL")


def read_more_elements_than_fit(log):
    pushing = "local t = {} for i = 1, 5000 do t[i] = '' end "
    pushing += "for i = 1, 64 do redis.call('RPUSH', 'l', unpack(t)) end"
    run(log, ("EVAL", pushing, 0))
    configure(log, "maxmemory 1mb")
    for send in (as_transaction, as_script):
        for call in ("LRANGE l 0 -1", "LPOP l 319000", "SORT l ALPHA", "LRANGE l 0 600"):
            send(log, call.split())
    run(log, "FLUSHALL")


def free_keys_for_a_growing_script(log):
    """The script runs again after each freeing. The endless one fails in the end."""
    expiring = "for i = 1, 600 do redis.call('SET', i, ('x'):rep(10000), 'PX', 5) end"
    growing = "for i = 1, ARGV[1] do redis.call('SET', 'new' .. i, ('x'):rep(10000)) end"
    for count in (250, 1_000_000):
        configure(log, "maxmemory 0 maxmemory-policy noeviction")
        run(log, ("EVAL", expiring, 0))
        configure(log, "maxmemory 5mb")
        log.time_ms += 5
        run(log, ("EVAL", growing, 0, count))
        run(log, "FLUSHALL")


def record_thresholds(log):
    for part in (
        set_sizes_and_inspect_keys,  # still by the rules of level 9
        recount_old_lists,
        level9.change_unpacked_collections,
        level9.remove_last_deadlines,
        pack_hashes_after_a_delay,
        read_more_elements_than_fit,
        level9.grow_lists_in_a_full_cluster,
        level9.free_all_expired_keys,
        free_keys_for_a_growing_script,
        set_sizes_and_inspect_keys,
    ):
        part(log)


def record(name):
    log = level7.new_log(10, name)
    level7.set_level(log, 9)
    if name == "thresholds":
        record_thresholds(log)
    else:
        level7.set_level(log, 10)
        if name == "default":
            level9.use_all_rules(log, Choices(random.Random(name).randbytes(400_000)))
        elif name == "small":
            level8.run_scripts(log, name)
        else:
            level8.evict_unused_sessions(log)
        execute_commands(log)
        use_sessions(log)
    log.save(10, name)


if __name__ == "__main__":
    for name in settings_of(10):
        record(name)
