"""`redis.log` neither floods the log of a node nor forges its lines."""

from tests.kv.server import Server

from quorate.node.monitoring.script_log import ScriptLog

SCRIPT = r"redis.log(redis.LOG_DEBUG, 'x') for i = 1, 70 do redis.log(redis.LOG_NOTICE, 'a\nb') end"


def test_lines_are_quoted_and_limited():
    server, log = Server(), ScriptLog()
    for now, count in ((0, 70), (1, 30), (2, 0), (1_000_000, 70)):
        server.write("EVAL", SCRIPT, 0)
        assert log.take_lines(server.machine, now) == [r"a script logs 'a\nb'"] * count
